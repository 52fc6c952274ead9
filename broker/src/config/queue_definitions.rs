//! The settings for queues, AMQP, MQTT, the management API and the console.

use super::definition::Definition;
use super::definition::Rule::{AtLeast, Between, BetweenOr, HostPortOrEmpty, OneOf};
use super::definition::ValueType::{Boolean, Int, List, Long, String};

/// Rows in alphabetical order; a test says so.
#[rustfmt::skip]
pub(super) static QUEUES: &[Definition] = &[
    Definition::broker("millrace.amqp.channel.max", Int, "2047", "Maximum number of channels on an AMQP connection.").rule(Between(1, 65_535)).cluster_wide().low(),
    Definition::broker("millrace.amqp.consumer.timeout.ms", Long, "1800000", "A channel is closed when one of its deliveries stays unacknowledged for this long. A queue can override it with x-consumer-timeout.")
        .rule(Between(1, 3_153_600_000_000)).cluster_wide(),
    Definition::broker("millrace.amqp.default.password", String, "", "The password of the default user. If it is not set, the password is guest, but a broker with logins or ACLs has no default user.").secret(),
    Definition::broker("millrace.amqp.default.user", String, "guest", "The name of the default user of AMQP, MQTT and the management API, or empty for none."),
    Definition::broker("millrace.amqp.frame.max.bytes", Int, "131072", "The maximum frame size that the broker offers to AMQP clients.").rule(Between(8192, 1_048_576)).low(),
    Definition::broker("millrace.amqp.heartbeat.seconds", Int, "60", "The heartbeat timeout that the broker proposes to AMQP clients. 0 proposes none.").rule(Between(0, 65_535)).cluster_wide(),
    Definition::broker("millrace.amqp.listen", String, "", "Where the broker listens for AMQP 0-9-1. Separate several addresses with commas. If neither this, its TLS form, listeners nor any security is configured, it uses 127.0.0.1:5672 if that is free.").rule(HostPortOrEmpty).high(),
    Definition::broker("millrace.amqp.message.max.bytes", Int, "16777216", "Maximum size of a message body. A larger one closes the channel with 406. It is at most socket.request.max.bytes and a quarter of millrace.memory.per.shard.bytes, whose defaults rise with it if there is memory.").rule(Between(1, 134_217_728)).cluster_wide(),
    Definition::broker("millrace.amqp.tls.listen", String, "", "Where the broker listens for AMQP 0-9-1 over TLS. Separate several addresses with commas. It reads the ssl.* settings as a listener named amqp_tls does.").rule(HostPortOrEmpty),
    Definition::broker("millrace.amqp.transaction.max.bytes", Int, "67108864", "Maximum size of the uncommitted messages of an AMQP transaction. More closes the channel with 406. It is at most a quarter of millrace.memory.per.shard.bytes.").rule(Between(1, 67_108_864)).cluster_wide().low(),
    Definition::broker("millrace.console.oidc.client.id", String, "", "The console's client id at the OpenID Connect provider."),
    Definition::broker("millrace.console.oidc.client.secret", String, "", "The console's client secret at the OpenID Connect provider. Leave it unset for a public client.").secret(),
    Definition::broker("millrace.console.oidc.issuer", String, "", "The issuer URL of an OpenID Connect provider whose users can log in to the console."),
    Definition::broker("millrace.console.oidc.scopes", List, "profile,email", "The scopes that the console requests besides openid.").low(),
    Definition::broker("millrace.console.oidc.user.claim", String, "sub", "The claim of the ID token that holds the user name for ACLs. Choose one that users cannot change."),
    Definition::broker("millrace.console.oidc.user.prefix", String, "", "Text that is put before the provider's user names, to keep them apart from the broker's own users.").low(),
    Definition::broker("millrace.console.read.only", Boolean, "false", "Refuse all changes through this node's console and management API."),
    Definition::broker("millrace.console.schema.registry.basic.auth.user.info", String, "", "USER:PASSWORD for the schema registry.").secret().low(),
    Definition::broker("millrace.console.schema.registry.ssl.ca.location", String, "", "A PEM file with the CAs to trust for the schema registry, instead of the system's.").low(),
    Definition::broker("millrace.console.schema.registry.url", String, "", "The URL of a schema registry, with which the console decodes Avro and Protobuf records.").secret(),
    Definition::broker("millrace.console.session.lifetime.ms", Long, "28800000", "How long a login to the console lasts.").rule(Between(1_000, 2_592_000_000)).low(),
    Definition::broker("millrace.console.url", String, "", "The URL at which browsers reach the console through a reverse proxy, such as https://console.example.com."),
    Definition::broker("millrace.definitions.path", String, "", "A RabbitMQ definitions file, or a directory of such .json files, that the broker imports at each start."),
    Definition::broker("millrace.management.allowed.hosts", List, "", "Host names that the console and the management API accept, besides localhost and IP addresses. Others are refused, to prevent DNS rebinding.").low(),
    Definition::broker("millrace.management.listen", String, "", "Where the console and the management HTTP API listen. If neither this, its TLS form, listeners nor any security is configured, it uses 127.0.0.1:15672 if that is free.").rule(HostPortOrEmpty).high(),
    Definition::broker("millrace.management.tls.listen", String, "", "Where the console and the management API listen for HTTPS. It reads the ssl.* settings as a listener named management_tls does.").rule(HostPortOrEmpty),
    Definition::broker("millrace.metrics.queues.max", Int, "200", "Maximum number of queues per shard that /metrics reports by name. Those with the most messages are taken. 0 disables these metrics.").rule(Between(0, 10_000)).cluster_wide(),
    Definition::broker("millrace.metrics.rabbitmq.enable", Boolean, "false", "Whether the admin listener also reports the common metrics of RabbitMQ's Prometheus plugin, under their names, for existing dashboards and alerts.").cluster_wide(),
    Definition::broker("millrace.mqtt.acl.mode", String, "strict", "How MQTT clients learn of denials. With mosquitto, any subscription is accepted and gets the messages that its user may read, a denied will or MQTT 3 publish is dropped, and any user can take over a client id.").rule(OneOf(&["strict", "mosquitto"])),
    Definition::broker("millrace.mqtt.allow.anonymous", String, "auto", "Whether MQTT clients may connect without a login, as User:ANONYMOUS. auto allows it unless the broker has logins, ACLs or a changed default user password.").rule(OneOf(&["auto", "true", "false"])),
    Definition::broker("millrace.mqtt.allow.unknown.users", Boolean, "false", "Whether a broker that needs no login treats an unknown MQTT user name as anonymous although it has stored users. Without any users, it always does."),
    Definition::broker("millrace.mqtt.allowed.origins", List, "", "Origins of web pages that may use MQTT over WebSocket without a password, such as https://app.example, or * for all. Pages from localhost always may.").low(),
    Definition::broker("millrace.mqtt.listen", String, "", "Where the broker listens for MQTT, over TCP and WebSocket. Separate several addresses with commas. If neither this, its TLS form, listeners nor any security is configured, it uses 127.0.0.1:1883 if that is free.").rule(HostPortOrEmpty).high(),
    Definition::broker("millrace.mqtt.packet.max.bytes", Int, "16777216", "Maximum size of an MQTT packet. A larger one closes the connection with 0x95. It is at most socket.request.max.bytes and a quarter of millrace.memory.per.shard.bytes, whose defaults rise with it if there is memory.").rule(Between(128, 134_217_728)).cluster_wide(),
    Definition::broker("millrace.mqtt.prefer.certificate", Boolean, "false", "Whether an MQTT client with a certificate is the user that it names, whatever password it sends, as with use_identity_as_username in Mosquitto. Otherwise a password takes precedence."),
    Definition::broker("millrace.mqtt.session.backlog.bytes", Long, "1073741824", "Maximum size of the messages that wait in one MQTT session. Further ones are dropped and counted.").rule(AtLeast(1)).cluster_wide(),
    Definition::broker("millrace.mqtt.session.backlog.messages", Long, "1000000", "Maximum number of messages that wait in one MQTT session. Further ones are dropped and counted.").rule(AtLeast(1)).cluster_wide(),
    Definition::broker("millrace.mqtt.session.expiry.max.seconds", Long, "604800", "How long an MQTT session may outlast its connection. Persistent sessions of MQTT 3 get this value. 4294967295 means no limit.").rule(Between(1, 4_294_967_295)).cluster_wide(),
    Definition::broker("millrace.mqtt.tls.listen", String, "", "Where the broker listens for MQTT over TLS, with or without WebSocket. Separate several addresses with commas. It reads the ssl.* settings as a listener named mqtt_tls does.").rule(HostPortOrEmpty),
    Definition::broker("millrace.queue.checkpoint.bytes", Long, "16777216", "A queue store writes a checkpoint after at least this much log. Less makes failover faster and writes more.").rule(AtLeast(1024)).low(),
    Definition::broker("millrace.queue.memory.per.shard.bytes", Long, "-1", "Memory for the state of the queues on each shard. -1 is an eighth of millrace.memory.per.shard.bytes.").rule(BetweenOr(65_536, 1 << 40, -1)),
    Definition::broker("millrace.queue.segment.bytes", Int, "67108864", "The segment size of the queue stores, which return disk space by segment. Applies when the stores are created.").rule(AtLeast(1_048_576)).low(),
    Definition::broker("millrace.queue.stores", Int, "0", "The number of queue stores. 0 is two for each shard of the cluster, from 8 to 64. Applies when the stores are created.").rule(Between(0, 1024)).low(),
    Definition::broker("millrace.queue.topology.memory.bytes", Long, "-1", "Memory for the definitions of queues, exchanges and bindings. At the limit, declarations fail with 506. -1 is a quarter of millrace.memory.per.shard.bytes. If that is not set either, it is at least a 128th of the machine's or the cgroup's memory.").rule(BetweenOr(65_536, 1 << 40, -1)),
];
