//! Metadata that only Millrace has. An entry is a ConfigRecord with a resource type that Apache Kafka ignores, and no config API lists it.

use net::protocol::records::MetadataRecord as Wire;
use net::protocol::records::config_record::ConfigRecord;

/// What an entry belongs to. The number is the record's resource type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EntryKind {
    Link = 118,
    /// The attributes of a user: see [`security::Account`].
    User = 119,
    /// RabbitMQ's global parameters. The name is empty, the key is the parameter's name, and the value is JSON.
    GlobalParameter = 120,
    /// A key that encrypts secrets outside the metadata. The name is empty, and the key and the value are random texts.
    SealingKey = 121,
    /// See [`super::tiers`].
    Tier = 122,
    /// See [`super::backup`].
    Backup = 123,
}

/// Resource types from this one on are Millrace's.
pub(super) const OWN_TYPES_MIN: i8 = EntryKind::Link as i8;

/// The change of one entry. Each text has at most 32,767 bytes.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) kind: EntryKind,
    pub(crate) name: String,
    pub(crate) key: String,
    /// `None` removes the entry.
    pub(crate) value: Option<String>,
}

impl Entry {
    pub(super) fn into_record(self) -> Wire {
        let Self { kind, name, key, value } = self;
        Wire::Config(ConfigRecord { resource_type: kind as i8, resource_name: name, name: key, value })
    }
}

impl super::MetadataImage {
    /// The name that the cluster was given through the management API.
    pub(crate) fn cluster_name(&self) -> Option<String> {
        serde_json::from_str(&self.entry(EntryKind::GlobalParameter, "", "cluster_name")?).ok()
    }
}

/// Omits the value, which may be a secret.
impl std::fmt::Debug for Entry {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "Entry({:?}, {:?}, {:?})", self.kind, self.name, self.key)
    }
}
