//! SASL logins with PLAIN (RFC 4616) and SCRAM (RFC 5802), as state machines for both sides, and with OAUTHBEARER for the server.

mod client;
pub mod delegation;
#[cfg(test)]
mod delegation_test;
mod imported;
mod jaas;
mod jwt;
mod oauth;
#[cfg(test)]
mod sasl_test;
mod scram;
mod server;

use std::fmt;

pub use client::{ClientLogin, SaslClient};
pub use imported::ImportedHash;
pub use oauth::{http_agent, signed_claims};
pub use scram::{ITERATIONS, ScramCredential, ScramHash, ScramUsers};
pub use server::{INVALID_TOKEN, LoginFailure, SaslServer, ServerLogin, Step};

use crate::Error;

/// A way to log in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mechanism {
    /// The password is sent as it is.
    Plain,
    /// The client proves that it knows the password.
    Scram(ScramHash),
    /// The client sends a token that an issuer has signed.
    OAuthBearer,
}

impl Mechanism {
    /// Its registered name.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::OAuthBearer => "OAUTHBEARER",
            Self::Scram(ScramHash::Sha256) => "SCRAM-SHA-256",
            Self::Scram(ScramHash::Sha512) => "SCRAM-SHA-512",
        }
    }

    /// The mechanism that the setting `key` names.
    ///
    /// # Errors
    /// It is not supported.
    pub fn parse(key: &str, name: &str) -> Result<Self, Error> {
        let all =
            [Self::Plain, Self::Scram(ScramHash::Sha256), Self::Scram(ScramHash::Sha512), Self::OAuthBearer];
        let unknown = || {
            Error::at(
                key,
                format!("{name} is not supported; use PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER"),
            )
        };
        all.into_iter().find(|it| it.name().eq_ignore_ascii_case(name)).ok_or_else(unknown)
    }
}

impl fmt::Display for Mechanism {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}
