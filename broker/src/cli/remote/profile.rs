//! Profiles: client properties files under `~/.config/millrace` that name a cluster.

use std::path::PathBuf;

use anyhow::{Context, bail};

use crate::config::{decode_properties, parse_properties};

/// What a profile says about connecting.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Profile {
    path: String,
    servers: Option<String>,
}

impl Profile {
    /// Read the profile of this name.
    ///
    /// # Errors
    /// It cannot be read, or it asks for encryption or authentication.
    pub(super) fn load(name: &str) -> anyhow::Result<Self> {
        let home = std::env::var_os("XDG_CONFIG_HOME")
            .filter(|home| !home.is_empty())
            .map(PathBuf::from)
            .or_else(|| Some(std::env::home_dir()?.join(".config")));
        let path = home.unwrap_or_default().join(format!("millrace/{name}.properties"));
        let bytes = std::fs::read(&path).with_context(|| {
            format!(
                "cannot read profile {name} from {}, which should contain bootstrap.servers=HOST:PORT",
                path.display()
            )
        })?;
        Self::parse(path.display().to_string(), &bytes)
    }

    fn parse(path: String, bytes: &[u8]) -> anyhow::Result<Self> {
        let text = decode_properties(bytes);
        let properties = parse_properties(&path, &text)?;
        // Keys are compared loosely, so that a slip in one does not lead to an unencrypted connection.
        let normal = |key: &str| key.to_lowercase().replace(['_', '-'], ".");
        let set = || properties.iter().filter(|it| !it.value.is_empty());
        let secure = match set().rfind(|it| normal(&it.key).ends_with("security.protocol")) {
            Some(protocol) => Some(protocol).filter(|it| !it.value.eq_ignore_ascii_case("PLAINTEXT")),
            None => set().find(|it| {
                ["sasl.", "ssl.", "security."].iter().any(|start| normal(&it.key).starts_with(start))
            }),
        };
        if let Some(setting) = secure {
            // The value may be a password.
            bail!(
                "{path}:{}: {} asks for TLS or SASL, which these commands do not support, so no connection was made; \
                 for an unencrypted listener set security.protocol=PLAINTEXT",
                setting.line,
                setting.key
            );
        }
        let servers = set().rfind(|it| normal(&it.key) == "bootstrap.servers").map(|it| it.value.clone());
        Ok(Self { path, servers })
    }

    /// The value of `bootstrap.servers`.
    pub(super) fn servers(self) -> anyhow::Result<String> {
        self.servers
            .with_context(|| format!("{} names no brokers: add bootstrap.servers=HOST:PORT", self.path))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_profile_that_asks_for_security_is_refused() {
        for (rest, expected) in [
            ("", Ok(())),
            ("client.id=a\nsasl.mechanism=\n", Ok(())),
            ("security.protocol=plaintext\nsasl.mechanism=GSSAPI\n", Ok(())),
            (
                "security.protocol=SASL_SSL\nsasl.mechanism=PLAIN\n",
                Err("p:2: security.protocol asks for TLS or SASL"),
            ),
            ("\nSECURITY_PROTOCOL = SSL\n", Err("p:3: SECURITY_PROTOCOL asks")),
            ("security.protocal=SSL\n", Err("p:2: security.protocal asks")),
            ("sasl.password=secret\n", Err("p:2: sasl.password asks")),
        ] {
            let parsed = Profile::parse("p".to_owned(), format!("bootstrap.servers=h:1\n{rest}").as_bytes());
            match (parsed.and_then(Profile::servers).map_err(|error| error.to_string()), expected) {
                (Ok(servers), Ok(())) => assert_eq!(servers, "h:1"),
                (Err(error), Err(start)) => {
                    assert!(error.starts_with(start) && !error.contains("secret"), "{error}")
                }
                (found, _) => panic!("{rest}: {found:?}"),
            }
        }
    }
}
