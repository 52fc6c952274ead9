//! The settings for TLS, SASL, ACLs and the audit log.

use super::definition::Definition;
use super::definition::Reason::{KafkaInternal, NoJvm};
use super::definition::Rule::{AtLeast, OneOf};
use super::definition::ValueType::{Boolean, Int, List, Long, String};

pub(crate) const AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
const TOKEN_VALIDATOR: &str =
    "org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler";
const PRINCIPAL_BUILDER: &str = "org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder";

/// Rows in alphabetical order; a test says so.
#[rustfmt::skip]
pub(super) static SECURITY: &[Definition] = &[
    Definition::broker("allow.everyone.if.no.acl.found", Boolean, "false", "Whether every client may use a resource that has no ACLs."),
    Definition::broker("authorizer.class.name", String, "", "Set this to Kafka's StandardAuthorizer to enforce ACLs.").rule(OneOf(&["", AUTHORIZER])).high(),
    Definition::broker("connection.failed.authentication.delay.ms", Int, "100", "How long the response to a failed SASL login is delayed.").rule(AtLeast(0)).low(),
    Definition::broker("connections.max.reauth.ms", Long, "0", "How long a SASL login is valid, or 0 for no limit. A client that does not log in again in time is disconnected.").rule(AtLeast(0)),
    Definition::broker("delegation.token.expiry.check.interval.ms", Long, "3600000", "How often the controller removes expired delegation tokens.").rule(AtLeast(1)).low(),
    Definition::broker("delegation.token.expiry.time.ms", Long, "86400000", "How long a delegation token is valid after it is created or renewed.").rule(AtLeast(1)),
    Definition::broker("delegation.token.max.lifetime.ms", Long, "604800000", "The age beyond which a delegation token cannot be renewed.").rule(AtLeast(1)),
    Definition::broker("delegation.token.secret.key", String, "", "Enables delegation tokens, whose secrets are derived from it. It must be the same on all nodes.").secret(),
    Definition::broker("java.security.auth.login.config", String, "", "A JAAS file with a KafkaServer section, for mechanisms that have no sasl.jaas.config.").null().low(),
    Definition::broker("millrace.audit.log", String, "", "The file for the audit log, or empty for none."),
    Definition::broker("millrace.login.timeout.ms", Int, "10000", "How long a new connection has for the TLS handshake, and again for the SASL login or the AMQP handshake.").rule(AtLeast(1)).low(),
    Definition::broker("millrace.proxy.listeners", List, "", "The listeners on which connections from millrace.proxy.sources must begin with a PROXY protocol header, version 1 or 2. Besides the names in listeners, there are admin, and amqp, mqtt and management, each also with _tls."),
    Definition::broker("millrace.proxy.sources", List, "", "The IP addresses or ranges of the proxies, such as 10.0.0.0/24. Only they may name a client's address. Others connect without a header."),
    Definition::broker("principal.builder.class", String, PRINCIPAL_BUILDER, "Only Kafka's default is supported.").rule(OneOf(&[PRINCIPAL_BUILDER])).low(),
    Definition::broker("sasl.enabled.mechanisms", List, "", "The mechanisms of SASL listeners: PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER.").high(),
    Definition::broker("sasl.jaas.config", String, "", "The users of PLAIN, and the broker's own user and password. It needs the prefix listener.name.LISTENER.MECHANISM.").secret(),
    Definition::broker("sasl.mechanism.controller.protocol", String, "", "The mechanism with which this node logs in to controller listeners.").null(),
    Definition::broker("sasl.mechanism.inter.broker.protocol", String, "", "The mechanism with which this broker logs in to other brokers.").null(),
    Definition::broker("sasl.oauthbearer.clock.skew.seconds", Int, "30", "How far the issuer's clock may differ from the broker's.").rule(AtLeast(0)).low(),
    Definition::broker("sasl.oauthbearer.expected.audience", List, "", "A token must name one of these audiences. If there are none, it must name no audience.").null(),
    Definition::broker("sasl.oauthbearer.expected.issuer", String, "", "The issuer that a token must name.").null(),
    Definition::broker("sasl.oauthbearer.jwks.endpoint.refresh.ms", Long, "3600000", "How often the issuer's keys are fetched again.").rule(AtLeast(0)).low(),
    Definition::stored_broker("sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms", Long, "10000", KafkaInternal),
    Definition::stored_broker("sasl.oauthbearer.jwks.endpoint.retry.backoff.ms", Long, "100", KafkaInternal),
    Definition::broker("sasl.oauthbearer.jwks.endpoint.url", String, "", "The https, http or file URL of the keys that sign OAUTHBEARER tokens.").null(),
    Definition::stored_broker("sasl.oauthbearer.scope.claim.name", String, "scope", KafkaInternal),
    Definition::broker("sasl.oauthbearer.sub.claim.name", String, "sub", "The claim of a token that names its user.").low(),
    Definition::broker("sasl.server.callback.handler.class", String, "", "Only Kafka's validator of OAuth tokens is accepted. Tokens are validated without it too.").null().rule(OneOf(&[TOKEN_VALIDATOR])).low(),
    Definition::broker("sasl.server.max.receive.size", Int, "32768", "The largest request before a SASL login. Values above the default have no further effect.").rule(AtLeast(1)).low(),
    Definition::stored_broker("ssl.allow.dn.changes", Boolean, "false", KafkaInternal),
    Definition::stored_broker("ssl.allow.san.changes", Boolean, "false", KafkaInternal),
    Definition::broker("ssl.cipher.suites", List, "", "The cipher suites in order of preference, by Java's names. Unsupported ones are skipped. Empty means all.").low(),
    Definition::broker("ssl.client.auth", String, "none", "Whether clients must present a certificate: required, requested or none. A SASL_SSL listener uses it only with its own prefix.").high(),
    Definition::broker("ssl.enabled.protocols", List, "TLSv1.2,TLSv1.3", "The TLS versions. Older ones are skipped.").low(),
    Definition::broker("ssl.endpoint.identification.algorithm", String, "https", "Empty turns off the check that another node's certificate matches its host name.").low(),
    Definition::broker("ssl.key.location", String, "", "A PEM file with the broker's private key, if ssl.keystore.location has only the certificates. It is read again when it changes.").null(),
    Definition::broker("ssl.key.password", String, "", "The password of an encrypted PEM key, or of the key in a JKS store.").secret(),
    Definition::stored_broker("ssl.keymanager.algorithm", String, "SunX509", NoJvm),
    Definition::broker("ssl.keystore.certificate.chain", String, "", "The broker's certificate chain in PEM, instead of a key store file.").secret(),
    Definition::broker("ssl.keystore.key", String, "", "The broker's private key in PEM, instead of a key store file.").secret(),
    Definition::broker("ssl.keystore.location", String, "", "The file with the broker's key and certificate chain. It is read again when it changes. With a listener's prefix, the store settings can be changed for one broker at run time.").null().high(),
    Definition::broker("ssl.keystore.password", String, "", "The password of a PKCS12 or JKS key store.").secret(),
    Definition::broker("ssl.keystore.type", String, "JKS", "PEM, PKCS12 and JKS are recognized by their content, whatever this says.").low(),
    Definition::broker("ssl.principal.mapping.rules", String, "DEFAULT", "How the subject of a client certificate becomes a user name."),
    Definition::stored_broker("ssl.protocol", String, "TLSv1.3", NoJvm),
    Definition::stored_broker("ssl.provider", String, "", NoJvm).null(),
    Definition::stored_broker("ssl.secure.random.implementation", String, "", NoJvm).null(),
    Definition::stored_broker("ssl.trustmanager.algorithm", String, "PKIX", NoJvm),
    Definition::broker("ssl.truststore.certificates", String, "", "The trusted certificates in PEM, instead of a trust store file.").secret(),
    Definition::broker("ssl.truststore.location", String, "", "The file with the trusted certificates. It is read again when it changes.").null().high(),
    Definition::broker("ssl.truststore.password", String, "", "The password of a PKCS12 or JKS trust store.").secret(),
    Definition::broker("ssl.truststore.type", String, "JKS", "As ssl.keystore.type.").low(),
    Definition::broker("super.users", String, "", "Principals that may do everything, such as User:admin;User:CN=broker.").high(),
];

/// The row of a key such as `listener.name.NAME.ssl.key.password` or `listener.name.NAME.plain.sasl.jaas.config`, and the listener's name.
pub(super) fn of_listener(key: &str) -> Option<(&str, &'static Definition)> {
    let rest = key.strip_prefix("listener.name.")?;
    let per_listener = [
        "ssl.",
        "sasl.enabled.",
        "sasl.jaas.",
        "sasl.oauthbearer.",
        "sasl.server.",
        "connections.max.",
        "principal.",
    ];
    let mut rows = SECURITY.iter().filter(|row| per_listener.iter().any(|start| row.name.starts_with(start)));
    rows.find_map(|row| {
        let scope = rest.strip_suffix(row.name)?.strip_suffix('.')?;
        let mechanisms = [".plain", ".scram-sha-256", ".scram-sha-512", ".oauthbearer"];
        let without_mechanism = mechanisms.into_iter().find_map(|mechanism| scope.strip_suffix(mechanism));
        let listener = match row.name {
            "sasl.jaas.config" | "sasl.server.callback.handler.class" => without_mechanism?,
            "connections.max.reauth.ms" => without_mechanism.unwrap_or(scope),
            name if name.starts_with("sasl.oauthbearer.") => {
                scope.strip_suffix(".oauthbearer").unwrap_or(scope)
            }
            _ => scope,
        };
        Some((listener, row))
    })
}
