//! The security variables of the Apache, Confluent and Bitnami images that are not named after a setting.
//!
//! Each stands for settings. One that is given under its own name, in a file or a variable, takes precedence.

use std::path::Path;

use super::environment::Environment;

/// Where the Apache and Confluent images look for stores, and for the files with their passwords.
const SECRETS: &str = "/etc/kafka/secrets";
/// Where Bitnami's image looks for stores.
const CERTIFICATES: [&str; 2] = ["/opt/bitnami/kafka/config/certs", "/bitnami/kafka/config/certs"];
const PASSWORD_BYTES_MAX: u64 = 4096;

/// Each names a file in [`SECRETS`].
const STORES: [(&str, &str); 2] = [
    ("KAFKA_SSL_KEYSTORE_FILENAME", "ssl.keystore.location"),
    ("KAFKA_SSL_TRUSTSTORE_FILENAME", "ssl.truststore.location"),
];
const PASSWORD_FILES: [(&str, &str); 3] = [
    ("KAFKA_SSL_KEY_CREDENTIALS", "ssl.key.password"),
    ("KAFKA_SSL_KEYSTORE_CREDENTIALS", "ssl.keystore.password"),
    ("KAFKA_SSL_TRUSTSTORE_CREDENTIALS", "ssl.truststore.password"),
];
const JAAS_FILE: &str = "java.security.auth.login.config";
const CLIENT_AUTH: &str = "ssl.client.auth";

/// Whether this module reads a variable that would otherwise look like an unsupported setting.
pub(super) fn reads(name: &str) -> bool {
    let is_bitnamis = name.starts_with("KAFKA_TLS_") && name.ends_with("_AUTH");
    is_bitnamis || STORES.iter().chain(&PASSWORD_FILES).any(|(known, _)| *known == name)
}

/// A setting, and the variable that it comes from.
pub(super) struct Implied {
    pub(super) key: String,
    /// An error is a text for the user.
    pub(super) value: Result<String, String>,
    pub(super) variable: String,
}

/// The settings that the variables imply. `given` returns those that are set under their own names.
pub(super) fn implied<'a>(
    environment: &'a Environment,
    given: &'a dyn Fn(&str) -> Option<&'a str>,
) -> Vec<Implied> {
    let mut images = Images { environment, given, found: Vec::new() };
    images.add_secrets();
    images.add_client_auth();
    images.add_certificates();
    images.add_users();
    images.found
}

struct Images<'a> {
    environment: &'a Environment,
    given: &'a dyn Fn(&str) -> Option<&'a str>,
    found: Vec<Implied>,
}

/// Its name in lower case, and its security protocol.
struct Listener {
    name: String,
    protocol: String,
}

impl<'a> Images<'a> {
    fn variable(&self, name: &str) -> Option<&'a str> {
        self.environment.get(name).filter(|value| !value.trim().is_empty())
    }

    fn has(&self, key: &str) -> bool {
        (self.given)(key).is_some() || self.found.iter().any(|it| it.key == key)
    }

    fn add(&mut self, variable: &str, key: &str, value: Result<String, String>) {
        if !self.has(key) {
            self.found.push(Implied { key: key.to_owned(), value, variable: variable.to_owned() });
        }
    }

    fn list(&self, key: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        (self.given)(key).unwrap_or_default().split(',').map(str::trim).filter(|it| !it.is_empty())
    }

    fn listeners(&self) -> Vec<Listener> {
        let names = self.list("listeners").filter_map(|it| Some(it.split_once("://")?.0));
        let listener = |name: &str| {
            let mut mapped = self.list("listener.security.protocol.map").filter_map(|it| it.split_once(':'));
            let protocol =
                mapped.find(|it| it.0.trim().eq_ignore_ascii_case(name)).map_or(name, |it| it.1.trim());
            Listener { name: name.to_ascii_lowercase(), protocol: protocol.to_ascii_uppercase() }
        };
        names.chain(self.list("controller.listener.names")).map(listener).collect()
    }

    /// The word for a listener's role in Bitnami's variables, unless it serves clients.
    fn role(&self, listener: &str) -> Option<&'static str> {
        let is_in = |key| self.list(key).any(|it| it.eq_ignore_ascii_case(listener));
        let is_for_brokers = is_in("inter.broker.listener.name") || is_in("security.inter.broker.protocol");
        is_in("controller.listener.names")
            .then_some("CONTROLLER")
            .or(is_for_brokers.then_some("INTER_BROKER"))
    }

    fn add_secrets(&mut self) {
        if let Some(path) = self.variable("KAFKA_OPTS").and_then(|it| security::java_property(it, JAAS_FILE))
        {
            self.add("KAFKA_OPTS", JAAS_FILE, Ok(path.to_owned()));
        }
        for (name, key) in STORES {
            if let Some(file) = self.variable(name) {
                self.add(name, key, Ok(Path::new(SECRETS).join(file).display().to_string()));
            }
        }
        for (name, key) in PASSWORD_FILES {
            if let Some(file) = self.variable(name) {
                self.add(name, key, read_password(&Path::new(SECRETS).join(file)));
            }
        }
    }

    fn add_client_auth(&mut self) {
        if let Some(value) = self.variable("KAFKA_TLS_CLIENT_AUTH") {
            self.add("KAFKA_TLS_CLIENT_AUTH", CLIENT_AUTH, Ok(value.to_owned()));
        }
        for Listener { name, .. } in self.listeners().into_iter().filter(|it| it.protocol.ends_with("SSL")) {
            let own = format!("KAFKA_TLS_{}_CLIENT_AUTH", name.to_ascii_uppercase());
            let of_role = self.role(&name).map(|role| format!("KAFKA_TLS_{role}_AUTH"));
            for variable in [own].into_iter().chain(of_role) {
                if let Some(value) = self.variable(&variable) {
                    self.add(&variable, &format!("listener.name.{name}.{CLIENT_AUTH}"), Ok(value.to_owned()));
                }
            }
        }
    }

    /// Bitnami's stores have fixed names. That image requires client certificates unless a variable says otherwise.
    fn add_certificates(&mut self) {
        const VARIABLE: &str = "KAFKA_TLS_TYPE";
        let find = |file: &str| {
            let mut paths = CERTIFICATES.iter().map(|directory| Path::new(directory).join(file));
            paths.find(|path| path.exists()).map(|path| path.display().to_string())
        };
        let is_pem = self.variable(VARIABLE).is_some_and(|it| it.eq_ignore_ascii_case("PEM"));
        let ending = if is_pem { "pem" } else { "jks" };
        let has_key = self.has("ssl.keystore.location") || self.has("ssl.keystore.key");
        let uses_tls = self.listeners().iter().any(|it| it.protocol.ends_with("SSL"));
        if let Some(store) = find(&format!("kafka.keystore.{ending}")).filter(|_| uses_tls && !has_key) {
            if is_pem {
                let read = |path: String| {
                    std::fs::read_to_string(&path).map_err(|error| format!("cannot read {path}: {error}"))
                };
                let key = find("kafka.keystore.key")
                    .ok_or_else(|| format!("there is no kafka.keystore.key beside {store}"));
                self.add(VARIABLE, "ssl.keystore.key", key.and_then(read));
                self.add(VARIABLE, "ssl.keystore.certificate.chain", read(store));
            } else {
                self.add(VARIABLE, "ssl.keystore.location", Ok(store));
            }
            self.add(VARIABLE, CLIENT_AUTH, Ok("required".to_owned()));
        }
        let trusted = self.variable("KAFKA_TLS_TRUSTSTORE_FILE").map(str::to_owned);
        let trusted = trusted.or_else(|| find(&format!("kafka.truststore.{ending}")).filter(|_| uses_tls));
        if let Some(store) = trusted.filter(|_| !self.has("ssl.truststore.certificates")) {
            self.add("KAFKA_TLS_TRUSTSTORE_FILE", "ssl.truststore.location", Ok(store));
        }
        if let Some(password) = self.variable("KAFKA_CERTIFICATE_PASSWORD") {
            for (_, key) in PASSWORD_FILES {
                self.add("KAFKA_CERTIFICATE_PASSWORD", key, Ok(password.to_owned()));
            }
        }
    }

    fn add_users(&mut self) {
        const USERS: &str = "KAFKA_CLIENT_USERS";
        let split = |name| {
            Vec::from_iter(
                self.variable(name).unwrap_or_default().split([',', ';', ' ']).filter(|it| !it.is_empty()),
            )
        };
        let (users, passwords) = (split(USERS), split("KAFKA_CLIENT_PASSWORDS"));
        let sasl_listeners = self.listeners().into_iter().filter(|it| it.protocol.starts_with("SASL_"));
        for Listener { name, .. } in sasl_listeners {
            let role = self.role(&name);
            let own = role.and_then(|role| {
                self.variable(&format!("KAFKA_{role}_USER"))
                    .zip(self.variable(&format!("KAFKA_{role}_PASSWORD")))
            });
            let clients =
                users.iter().copied().zip(passwords.iter().copied()).filter(|_| role != Some("CONTROLLER"));
            let logins = Vec::from_iter(clients.chain(own));
            if self.has(JAAS_FILE) || (logins.is_empty() && users.is_empty()) {
                continue;
            }
            self.add(USERS, "sasl.enabled.mechanisms", Ok("PLAIN,SCRAM-SHA-256,SCRAM-SHA-512".to_owned()));
            for mechanism in ["plain", "scram-sha-256", "scram-sha-512"] {
                let module = match users.len() == passwords.len() {
                    true => Ok(login_module(mechanism, own, &logins)),
                    false => Err("KAFKA_CLIENT_PASSWORDS must have one password for each user".to_owned()),
                };
                self.add(USERS, &format!("listener.name.{name}.{mechanism}.sasl.jaas.config"), module);
            }
        }
    }
}

/// The value of `sasl.jaas.config`, with the broker's `own` login and those that it accepts.
fn login_module(mechanism: &str, own: Option<(&str, &str)>, logins: &[(&str, &str)]) -> String {
    let (class, prefix) = match mechanism {
        "plain" => ("org.apache.kafka.common.security.plain.PlainLoginModule", "user_"),
        _ => ("org.apache.kafka.common.security.scram.ScramLoginModule", "millrace_user_"),
    };
    let quoted = |text: &str| format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""));
    let own = own.map(|(user, password)| format!("username={} password={}", quoted(user), quoted(password)));
    let others = logins
        .iter()
        .map(|(user, password)| format!("{}={}", quoted(&format!("{prefix}{user}")), quoted(password)));
    format!("{class} required {};", Vec::from_iter(own.into_iter().chain(others)).join(" "))
}

fn read_password(path: &Path) -> Result<String, String> {
    use std::io::Read;
    let mut text = String::new();
    let read =
        std::fs::File::open(path).and_then(|file| file.take(PASSWORD_BYTES_MAX).read_to_string(&mut text));
    read.map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    Ok(text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']).to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(
        variables: &[(&str, &str)],
        given: &[(&'static str, &'static str)],
    ) -> Vec<(String, Result<String, String>)> {
        let environment = Environment::of(variables);
        let given = |key: &str| given.iter().find(|it| it.0 == key).map(|it| it.1);
        implied(&environment, &given).into_iter().map(|it| (it.key, it.value)).collect()
    }

    #[test]
    fn variables_stand_for_settings_unless_those_are_given() {
        for (name, value, key, expected) in [
            ("KAFKA_OPTS", "-Xmx1G -Djava.security.auth.login.config=/a.conf -Dx=y", JAAS_FILE, "/a.conf"),
            ("KAFKA_SSL_KEYSTORE_FILENAME", "k.jks", "ssl.keystore.location", "/etc/kafka/secrets/k.jks"),
            ("KAFKA_TLS_CLIENT_AUTH", "required", CLIENT_AUTH, "required"),
        ] {
            assert_eq!(read(&[(name, value)], &[]), [(key.to_owned(), Ok(expected.to_owned()))]);
            assert_eq!(read(&[(name, value)], &[(key, "other")]), []);
        }
    }

    #[test]
    fn a_missing_password_is_an_error() {
        assert!(read(&[("KAFKA_SSL_KEY_CREDENTIALS", "/nonexistent")], &[])[0].1.is_err());
        let found = read(
            &[("KAFKA_CLIENT_USERS", "a,b"), ("KAFKA_CLIENT_PASSWORDS", "p")],
            &[("listeners", "SASL_SSL://:1")],
        );
        assert!(found.iter().any(|it| it.1.is_err()));
    }

    #[test]
    fn clients_get_no_login_on_the_controller_listener() {
        let variables = [
            ("KAFKA_CLIENT_USERS", "a"),
            ("KAFKA_CLIENT_PASSWORDS", "p\"1"),
            ("KAFKA_CONTROLLER_USER", "c"),
            ("KAFKA_CONTROLLER_PASSWORD", "q"),
        ];
        let given = [
            ("listeners", "OUT://:1,CTL://:2"),
            ("controller.listener.names", "CTL"),
            ("listener.security.protocol.map", "OUT:SASL_SSL,CTL:SASL_PLAINTEXT"),
        ];
        let found = read(&variables, &given);
        let options = |name| {
            let key = format!("listener.name.{name}.plain.sasl.jaas.config");
            let module = found.iter().find(|it| it.0 == key).unwrap().1.clone().unwrap();
            module.split_once(" required ").unwrap().1.to_owned()
        };
        assert_eq!(options("out"), r#""user_a"="p\"1";"#);
        assert_eq!(options("ctl"), r#"username="c" password="q" "user_c"="q";"#);
    }
}
