//! Who a client is and what it may do: certificates, users, ACLs and the audit log.
//!
//! This crate knows no wire protocol and opens no socket. Its settings have Kafka's names.
#![forbid(unsafe_code)]

mod account;
pub mod acl;
mod audit;
mod audit_reader;
mod authority;
mod endpoint;
mod name_pattern;
mod one_step;
mod portable;
mod principal;
mod profile;
mod properties;
pub mod properties_file;
pub mod proxy;
pub mod sasl;
mod sealing;
pub mod tls;

pub use account::{Account, TopicPermission, UserLimit};
pub use audit::AuditLog;
pub use audit_reader::AuditPosition;
pub use authority::{Authority, Issued};
pub use endpoint::{ClientSecurity, SecurityProtocol, ServerSecurity};
pub use name_pattern::NamePattern;
pub use one_step::{ConfiguredUser, Proof};
pub use principal::Principal;
pub use profile::Profile;
pub use properties::{Error, Properties};
pub use sealing::SealingKey;

/// The value that `-DNAME=VALUE` gives a system property, among the options of a Java program.
#[must_use]
pub fn java_property<'a>(options: &'a str, name: &str) -> Option<&'a str> {
    let mut words = options.split_whitespace().rev().map(|word| word.trim_matches(['"', '\'']));
    words.find_map(|word| word.strip_prefix("-D")?.strip_prefix(name)?.strip_prefix('='))
}

/// Bytes from the operating system's random number generator.
///
/// # Panics
/// If the kernel has none.
#[must_use]
pub fn random_bytes<const N: usize>() -> [u8; N] {
    use ring::rand::{SecureRandom, SystemRandom};
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).expect("the kernel provides random numbers");
    bytes
}

/// A random text of 32 letters, digits, `-` and `_`, for a password or a nonce.
#[must_use]
pub fn random_text() -> String {
    base64::Engine::encode(&base64::prelude::BASE64_URL_SAFE_NO_PAD, random_bytes::<24>())
}
