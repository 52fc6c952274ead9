//! What a secured listener reads at startup: key stores, mapping rules, JAAS text and an issuer's keys.

use security::SecurityProtocol::{SaslPlaintext, Ssl};
use security::{Properties, ServerSecurity};

use super::login::KEY_SET;
use crate::Mutator;

const KEY: &str = include_str!("../../../../net/security/tests/stores/key.pem");
const CERTIFICATE: &str = include_str!("../../../../net/security/tests/stores/certificate.pem");
const JKS: &[u8] = include_bytes!("../../../../net/security/tests/stores/store.jks");
const JAAS: &str =
    "KafkaServer { /* a */ x.PlainLoginModule required // b\n user_ann=\"key-secret\" user_bob='p;\\'w'; };";
const RULES: &str = r"RULE:^CN=(.*?),OU=(a\/b|c)$/$1_$2/U, RULE:(.*)/$1/L,DEFAULT";

pub(crate) fn case(mutator: &mut Mutator) {
    let (pem, kind) = ([KEY, CERTIFICATE].concat(), mutator.below(5));
    let whole = [JKS, pem.as_bytes(), RULES.as_bytes(), JAAS.as_bytes(), KEY_SET.as_bytes()][kind];
    let mut content = whole.to_vec();
    mutator.mutate(&mut content);
    let loaded = with_file(&content, |path| {
        let (text, url) = (String::from_utf8_lossy(&content), format!("file:{path}"));
        let (protocol, settings) = match kind {
            0 | 1 => (Ssl, vec![("ssl.keystore.location", path), ("ssl.key.password", "key-secret")]),
            2 => (
                Ssl,
                vec![
                    ("ssl.keystore.key", KEY),
                    ("ssl.keystore.certificate.chain", CERTIFICATE),
                    ("ssl.principal.mapping.rules", &*text),
                ],
            ),
            3 => (
                SaslPlaintext,
                vec![("sasl.enabled.mechanisms", "PLAIN"), ("java.security.auth.login.config", path)],
            ),
            _ => (
                SaslPlaintext,
                vec![
                    ("sasl.enabled.mechanisms", "OAUTHBEARER"),
                    ("sasl.oauthbearer.jwks.endpoint.url", &*url),
                ],
            ),
        };
        ServerSecurity::load("L", false, protocol, &Properties::from_iter(settings))
    });
    if let Err(error) = loaded {
        assert!(content != whole && !error.to_string().contains("key-secret"), "{error}");
    }
}

/// Call `read` with the path of a temporary file.
pub(super) fn with_file<T>(content: &[u8], read: impl FnOnce(&str) -> T) -> T {
    let path = std::env::temp_dir().join(format!("millrace-fuzz-{}", security::random_text()));
    std::fs::write(&path, content).expect("the temporary directory is writable");
    let result = read(path.to_str().expect("its path is UTF-8"));
    std::fs::remove_file(path).expect("it was just written");
    result
}
