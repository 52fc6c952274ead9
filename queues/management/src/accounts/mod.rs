//! Changes of users: their passwords, tags, topic permissions and ACLs.

mod input;
mod plan;

use std::collections::{BTreeMap, BTreeSet};

use security::sasl::ScramCredential;

pub(crate) use self::input::{HIDDEN_HASH, Password, TopicInput, UserInput, check_name};
pub(crate) use self::plan::{Plan, allowing};

/// The change of one user.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct UserChange {
    /// The user's name.
    pub name: String,
    /// Replaces its credentials for SCRAM-SHA-256 and SCRAM-SHA-512.
    pub credentials: Option<[Option<ScramCredential>; 2]>,
    /// Attributes of its [`security::Account`]. `None` removes one.
    pub attributes: BTreeMap<String, Option<String>>,
}

/// What a broker's settings say about users.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct LoginSettings {
    /// The users whose passwords are in the settings.
    pub configured: BTreeSet<String>,
    /// Anybody can log in and do anything.
    pub is_open: bool,
    /// Why the cluster cannot store imported users yet, if it cannot.
    pub obstacle: Option<String>,
}
