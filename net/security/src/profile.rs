//! A client's properties file: a saved profile, or a file as Kafka's tools take it with `--command-config`.

use std::path::PathBuf;
use std::sync::Arc;

use crate::properties::read_limited;
use crate::properties_file::{decode_properties, parse_properties};
use crate::{ClientSecurity, Error, Properties, SecurityProtocol};

/// What the commands and loadgen use of such a file.
pub struct Profile {
    path: String,
    servers: Option<String>,
    management_url: Option<String>,
    /// Its TLS and SASL settings.
    pub security: Arc<ClientSecurity>,
}

impl Profile {
    /// Read `~/.config/millrace/NAME.properties`, or else the file with the path `name`.
    ///
    /// # Errors
    /// The file cannot be read, or one of its security settings cannot be used.
    pub fn load(name: &str) -> Result<Self, Error> {
        let home = std::env::var_os("XDG_CONFIG_HOME")
            .filter(|home| !home.is_empty())
            .map(PathBuf::from)
            .or_else(|| Some(std::env::home_dir()?.join(".config")));
        let saved = home.unwrap_or_default().join(format!("millrace/{name}.properties"));
        let is_path = !saved.exists() && (name.contains(['/', '.']) || std::path::Path::new(name).is_file());
        let path = if is_path { name.into() } else { saved };
        let bytes = read_limited(&path).map_err(|error| {
 Error(format!(
                "cannot read profile {name} from {}, which should contain bootstrap.servers=HOST:PORT: {error}", path.display()))
        })?;
        Self::parse(path.display().to_string(), &bytes)
    }

    fn parse(path: String, bytes: &[u8]) -> Result<Self, Error> {
        let text = decode_properties(bytes);
        let lines = parse_properties(&path, &text)?;
        // Keys are compared loosely, so that a slip in one does not lead to an unencrypted connection.
        let normal = |key: &str| key.to_lowercase().replace(['_', '-'], ".");
        let set = || lines.iter().filter(|it| !it.value.is_empty());
        let is_for_security =
            |key: &str| ["sasl.", "ssl.", "security."].iter().any(|start| normal(key).starts_with(start));
        let protocol = match (
            set().rfind(|it| normal(&it.key).ends_with("security.protocol")),
            set().find(|it| is_for_security(&it.key)),
        ) {
            (Some(it), _) => SecurityProtocol::parse(it.value.trim())
                .ok_or_else(|| Error(format!("{path}:{}: {} must be {PROTOCOLS}", it.line, it.key)))?,
            // The value may be a password.
            (None, Some(it)) => {
                return Err(Error(format!(
                    "{path}:{}: {} needs security.protocol, which must be {PROTOCOLS}; no connection was made",
                    it.line, it.key
                )));
            }
            (None, None) => SecurityProtocol::Plaintext,
        };
        let properties: Properties = lines.iter().map(|it| (normal(&it.key), it.value.clone())).collect();
        let security =
            Arc::new(ClientSecurity::load(protocol, &properties).map_err(|error| Error::at(&path, error))?);
        let servers = set().rfind(|it| normal(&it.key) == "bootstrap.servers").map(|it| it.value.clone());
        let management_url = properties.get("management.url").map(str::to_owned);
        Ok(Self { path, servers, management_url, security })
    }

    /// The value of `management.url`.
    #[must_use]
    pub fn management_url(&self) -> Option<&str> {
        self.management_url.as_deref()
    }

    /// The value of `bootstrap.servers`.
    ///
    /// # Errors
    /// It is not set.
    pub fn servers(self) -> Result<String, Error> {
        self.servers
            .ok_or_else(|| Error(format!("{} names no brokers: add bootstrap.servers=HOST:PORT", self.path)))
    }
}

const PROTOCOLS: &str = "PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_profile_that_asks_for_security_never_connects_without_it() {
        for (rest, expected) in [
            ("", Ok(false)),
            ("client.id=a\nsasl.mechanism=\n", Ok(false)),
            ("security.protocol=plaintext\nsasl.mechanism=GSSAPI\n", Ok(false)),
            (
                "SECURITY_PROTOCOL = sasl_plaintext\nsasl.mechanism=PLAIN\nsasl.username=a\nsasl.password=secret",
                Ok(true),
            ),
            ("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n", Err("p: set sasl.jaas.config")),
            ("security.protocol=TLS\n", Err("p:2: security.protocol must be")),
            ("security.protocal=SSL\n", Err("p:2: security.protocal needs")),
            ("sasl.password=secret\n", Err("p:2: sasl.password needs")),
        ] {
            let parsed = Profile::parse("p".to_owned(), format!("bootstrap.servers=h:1\n{rest}").as_bytes());
            match (parsed.map_err(|error| error.to_string()), expected) {
                (Ok(profile), Ok(has_sasl)) => {
                    assert_eq!(profile.security.sasl.is_some(), has_sasl);
                    assert_eq!(profile.servers().unwrap(), "h:1");
                }
                (Err(error), Err(start)) => {
                    assert!(error.starts_with(start) && !error.contains("secret"), "{error}")
                }
                (found, _) => panic!("{rest}: {:?}", found.err()),
            }
        }
    }
}
