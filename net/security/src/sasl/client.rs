//! The client's side of a login.

use std::collections::BTreeMap;

use base64::Engine;
use base64::prelude::BASE64_STANDARD as BASE64;

use super::{ITERATIONS, Mechanism, ScramCredential, ScramHash, jaas};
use crate::{Error, Properties};

/// A mechanism, a user and a password.
#[derive(Clone)]
pub struct SaslClient {
    pub(super) mechanism: Mechanism,
    pub(super) user: String,
    pub(super) password: String,
    /// The user and password are the id and HMAC of a delegation token.
    is_token: bool,
}

/// One login in progress.
pub struct ClientLogin {
    client: SaslClient,
    nonce: String,
    /// SCRAM's `server-final-message`, once the proof has been sent.
    expected: Option<String>,
}

impl SaslClient {
    /// The user and the password, for protocols without SASL.
    #[must_use]
    pub fn credentials(&self) -> (&str, &str) {
        (&self.user, &self.password)
    }

    pub(crate) fn load(properties: &Properties) -> Result<Self, Error> {
        let key = ["sasl.mechanisms", "sasl.mechanism"].into_iter().find(|key| properties.get(key).is_some());
        let mechanism = mechanism(key.unwrap_or("sasl.mechanism"), properties)?;
        if let (Some(user), Some(password)) =
            (properties.get("sasl.username"), properties.get("sasl.password"))
        {
            return Ok(Self {
                mechanism,
                user: user.to_owned(),
                password: password.to_owned(),
                is_token: false,
            });
        }
        let missing = || {
            Error(
                "set sasl.jaas.config with a username and a password, or sasl.username and sasl.password"
                    .to_owned(),
            )
        };
        Self::from_options(mechanism, jaas::of_client(mechanism, properties)?).ok_or_else(missing)
    }

    pub(crate) fn of_broker(listener: &str, properties: &Properties) -> Result<Self, Error> {
        let mechanism = mechanism("sasl.mechanism.inter.broker.protocol", properties)?;
        let key = format!("listener.name.{listener}.{mechanism}.sasl.jaas.config").to_lowercase();
        let missing =
            || Error::at(&key, "a broker needs a username and a password here to log in to other nodes");
        let client = Self::from_options(mechanism, jaas::of_broker(listener, mechanism, properties)?)
            .ok_or_else(missing)?;
        if client.is_token {
            return Err(Error::at(key, "a broker cannot log in with a delegation token"));
        }
        Ok(client)
    }

    fn from_options(mechanism: Mechanism, options: Option<jaas::Options>) -> Option<Self> {
        let mut options = options?;
        let is_token = options.get("tokenauth").is_some_and(|value| value.eq_ignore_ascii_case("true"));
        Some(Self {
            mechanism,
            user: options.remove("username")?,
            password: options.remove("password")?,
            is_token,
        })
    }

    pub(crate) fn to_portable(&self) -> [(&'static str, String); 4] {
        [
            ("sasl.mechanism", self.mechanism.name().to_owned()),
            ("username", self.user.clone()),
            ("password", self.password.clone()),
            ("tokenauth", self.is_token.to_string()),
        ]
    }

    pub(crate) fn from_portable(settings: &BTreeMap<String, String>) -> Result<Option<Self>, Error> {
        if !settings.contains_key("sasl.mechanism") {
            return Ok(None);
        }
        Ok(Self::from_options(
            mechanism("sasl.mechanism", &settings.iter().collect())?,
            Some(settings.clone()),
        ))
    }

    /// The mechanism to ask for.
    #[must_use]
    pub const fn mechanism(&self) -> Mechanism {
        self.mechanism
    }

    /// A login, and its first message.
    #[must_use]
    pub fn begin(&self) -> (ClientLogin, Vec<u8>) {
        self.begin_with(crate::random_text())
    }

    pub(super) fn begin_with(&self, nonce: String) -> (ClientLogin, Vec<u8>) {
        let login = ClientLogin { client: self.clone(), nonce, expected: None };
        let first = match self.mechanism {
            Mechanism::Plain | Mechanism::OAuthBearer => format!("\0{}\0{}", self.user, self.password),
            Mechanism::Scram(_) => format!("n,,{}", login.first_bare()),
        };
        (login, first.into_bytes())
    }
}

fn mechanism(key: &str, properties: &Properties) -> Result<Mechanism, Error> {
    match Mechanism::parse(key, properties.get(key).unwrap_or("Kafka's default, GSSAPI,"))? {
        Mechanism::OAuthBearer => {
            Err(Error::at(key, "commands and brokers cannot log in with OAUTHBEARER; use PLAIN or SCRAM"))
        }
        supported => Ok(supported),
    }
}

impl ClientLogin {
    /// Take the server's reply. Returns the next message, or `None` when the login is complete. It can take milliseconds.
    ///
    /// # Errors
    /// The reply is malformed, or the server does not know the password.
    pub fn step(&mut self, reply: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        match (self.client.mechanism, &self.expected) {
            (Mechanism::Plain | Mechanism::OAuthBearer, _) => Ok(None),
            (Mechanism::Scram(_), Some(expected)) if expected.as_bytes() == reply => Ok(None),
            (Mechanism::Scram(_), Some(_)) => Err(Error("the server's SCRAM signature is wrong".to_owned())),
            (Mechanism::Scram(hash), None) => {
                let message = str::from_utf8(reply).ok().and_then(|challenge| self.prove(hash, challenge));
                Ok(Some(
                    message
                        .ok_or_else(|| Error("the server's SCRAM challenge is invalid".to_owned()))?
                        .into_bytes(),
                ))
            }
        }
    }

    fn first_bare(&self) -> String {
        let extension = if self.client.is_token { ",tokenauth=true" } else { "" };
        format!("n={},r={}{extension}", self.client.user.replace('=', "=3D").replace(',', "=2C"), self.nonce)
    }

    fn prove(&mut self, hash: ScramHash, challenge: &str) -> Option<String> {
        let mut fields = challenge.split(',');
        let mut field = |name| fields.next()?.strip_prefix(name);
        let nonce = field("r=").filter(|nonce| nonce.starts_with(&self.nonce))?;
        let salt = BASE64.decode(field("s=")?).ok()?;
        let iterations = field("i=")?.parse().ok().filter(|count| ITERATIONS.contains(count))?;
        let salted = hash.salted_password(&self.client.password, &salt, iterations);
        let signed = format!("c=biws,r={nonce}");
        let transcript = format!("{},{challenge},{signed}", self.first_bare());
        let server_key = ScramCredential::new(hash, &salted, &salt, iterations).server_key;
        self.expected = Some(format!("v={}", BASE64.encode(hash.sign(&server_key, transcript.as_bytes()))));
        Some(format!("{signed},p={}", BASE64.encode(hash.proof(&salted, &transcript))))
    }
}
