//! A client's security settings without any file name, so that a broker can store them and use them on the client's behalf.

use std::collections::BTreeMap;

use crate::sasl::SaslClient;
use crate::tls::TlsClient;
use crate::{ClientSecurity, Error, Properties};

/// Present if the connection has TLS.
const TLS: &str = "tls";

/// The only TLS settings that are taken over. None of them names a file.
const TLS_KEYS: [&str; 6] = [
    "ssl.cipher.suites",
    "ssl.enabled.protocols",
    "ssl.endpoint.identification.algorithm",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.key",
    "ssl.truststore.certificates",
];

impl ClientSecurity {
    /// The settings with the content of their files. The password and the private key are not encrypted.
    ///
    /// # Errors
    /// A store cannot be read.
    pub fn to_portable(&self) -> Result<BTreeMap<String, String>, Error> {
        let mut settings = BTreeMap::new();
        if let Some(tls) = &self.tls {
            let given = tls.properties();
            let set =
                TLS_KEYS.into_iter().filter(|key| given.get(key).is_some() || given.is_set_to_empty(key));
            settings.extend(set.map(|key| (key, given.get(key).unwrap_or_default().to_owned())));
            settings.extend(crate::tls::inlined(given)?);
            settings.insert(TLS, String::new());
        }
        settings.extend(self.sasl.iter().flat_map(SaslClient::to_portable));
        Ok(settings.into_iter().map(|(key, value)| (key.to_owned(), value)).collect())
    }

    /// The inverse of [`Self::to_portable`]. It reads no file but the system's CA certificates, whatever the settings say.
    ///
    /// # Errors
    /// A setting cannot be used.
    pub fn from_portable(settings: &BTreeMap<String, String>) -> Result<Self, Error> {
        let for_tls: Properties =
            settings.iter().filter(|(key, _)| TLS_KEYS.contains(&key.as_str())).collect();
        let tls = settings.contains_key(TLS).then(|| TlsClient::load(&for_tls)).transpose()?;
        Ok(Self { tls, sasl: SaslClient::from_portable(settings)? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SecurityProtocol;

    #[test]
    fn a_password_is_kept_exactly() {
        let jaas = r#"org.apache.kafka.common.security.plain.PlainLoginModule required username="u" password=" ${a} ";"#;
        let properties = Properties::from_iter([("sasl.mechanism", "PLAIN"), ("sasl.jaas.config", jaas)]);
        let given = ClientSecurity::load(SecurityProtocol::SaslPlaintext, &properties).unwrap();
        let loaded = ClientSecurity::from_portable(&given.to_portable().unwrap()).unwrap();
        assert!(loaded.tls.is_none());
        assert_eq!(loaded.sasl.unwrap().credentials(), ("u", " ${a} "));
    }

    #[test]
    fn a_file_name_is_ignored() {
        let settings =
            [(TLS, ""), ("ssl.truststore.location", "/missing"), ("ssl.truststore.certificates", "x")];
        let error =
            ClientSecurity::from_portable(&settings.map(|(key, value)| (key.into(), value.into())).into());
        assert_eq!(error.unwrap_err().0, "ssl.truststore.certificates: expected PEM, PKCS12 or JKS");
    }
}
