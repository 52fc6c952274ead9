//! ACLs, SCRAM users and delegation tokens in the metadata, and changes to them. Their records are Kafka's, which earlier releases keep without reading them.

use std::sync::Arc;

use model::Uuid;
use net::protocol::records::MetadataRecord as Wire;
use net::protocol::records::access_control_entry_record::AccessControlEntryRecord;
use net::protocol::records::delegation_token_record::DelegationTokenRecord;
use net::protocol::records::remove_access_control_entry_record::RemoveAccessControlEntryRecord;
use net::protocol::records::remove_delegation_token_record::RemoveDelegationTokenRecord;
use net::protocol::records::remove_user_scram_credential_record::RemoveUserScramCredentialRecord;
use net::protocol::records::user_scram_credential_record::UserScramCredentialRecord;
use security::acl::{Acl, AclId, Acls, Operation, PatternType, Permission, ResourceType};
use security::sasl::delegation::{Token, Tokens};
use security::sasl::{ScramCredential, ScramHash, ScramUsers};

use super::{Entry, EntryKind};

/// Images share each part until it changes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct AccessImage {
    pub(crate) acls: Arc<Acls>,
    pub(crate) users: Arc<ScramUsers>,
    pub(crate) tokens: Arc<Tokens>,
    creations: Creations,
}

/// For each user, the fingerprint of the first credential that this image has seen. It tells a user that was deleted and created again
/// from one whose password has changed. A snapshot does not keep it, so it is no part of an image's identity.
#[derive(Debug, Clone, Default)]
struct Creations(rpds::RedBlackTreeMapSync<String, u32>);

impl PartialEq for Creations {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Creations {}

/// A stored user at the time of a login.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct StoredUser {
    creation: u32,
    credentials: u32,
}

fn fingerprint(users: &ScramUsers, name: &str) -> u32 {
    let credentials = ScramHash::VALUES.into_iter().filter_map(|hash| users.get(name, hash));
    credentials.fold(0, |sum, it| crc32c::crc32c_append(sum, &it.stored_key))
}

/// One change of an [`AccessImage`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum AccessChange {
    AddAcl(AclId, Acl),
    RemoveAcl(AclId),
    /// `None` removes the credential.
    Credential(String, ScramHash, Option<ScramCredential>),
    /// Creates a token, or changes its expiry.
    Token(Token),
    RemoveToken(String),
    /// It is carried like the others, and read from there.
    Entry(Entry),
}

impl AccessImage {
    pub(crate) fn apply(&mut self, change: AccessChange) {
        match change {
            AccessChange::AddAcl(id, acl) => Arc::make_mut(&mut self.acls).insert(id, acl),
            AccessChange::Entry(Entry { kind: EntryKind::User, name, key, value }) => {
                Arc::make_mut(&mut self.users).set_attribute(&name, &key, value);
            }
            AccessChange::Entry(_) => {}
            AccessChange::RemoveAcl(id) => Arc::make_mut(&mut self.acls).remove(id),
            AccessChange::Token(token) => Arc::make_mut(&mut self.tokens).insert(token),
            AccessChange::RemoveToken(id) => Arc::make_mut(&mut self.tokens).remove(&id),
            AccessChange::Credential(user, hash, credential) => {
                let existed = self.users.contains(&user);
                Arc::make_mut(&mut self.users).set(&user, hash, credential);
                if !self.users.contains(&user) {
                    self.creations.0.remove_mut(&user);
                } else if !existed {
                    self.creations.0.insert_mut(user.clone(), fingerprint(&self.users, &user));
                }
            }
        }
    }

    pub(crate) fn stored_user(&self, name: &str) -> Option<StoredUser> {
        Some(StoredUser {
            creation: *self.creations.0.get(name)?,
            credentials: fingerprint(&self.users, name),
        })
    }

    /// Whether this user has been deleted since, even if the name is in use again.
    pub(crate) fn has_deleted(&self, name: &str, user: StoredUser) -> bool {
        self.stored_user(name)
            .is_none_or(|now| now.creation != user.creation && now.credentials != user.credentials)
    }
}

impl AccessChange {
    /// What a record changes. `None` for other records, and for those with a type, operation or mechanism that no request here uses.
    pub(crate) fn of(record: &Wire) -> Option<Self> {
        Some(match record {
            Wire::AccessControlEntry(it) => {
                let acl = Acl {
                    resource_type: ResourceType::from_code(it.resource_type)?,
                    pattern_type: PatternType::from_code(it.pattern_type)?,
                    name: it.resource_name.clone(),
                    principal: it.principal.clone(),
                    host: it.host.clone(),
                    operation: Operation::from_code(it.operation)?,
                    permission: Permission::from_code(it.permission_type)?,
                };
                Self::AddAcl(it.id.0, acl)
            }
            Wire::RemoveAccessControlEntry(it) => Self::RemoveAcl(it.id.0),
            Wire::UserScramCredential(it) => {
                let (salt, stored_key, server_key) =
                    (it.salt.to_vec(), it.stored_key.to_vec(), it.server_key.to_vec());
                let credential = ScramCredential {
                    salt,
                    stored_key,
                    server_key,
                    iterations: it.iterations.cast_unsigned(),
                };
                Self::Credential(it.name.clone(), ScramHash::from_code(it.mechanism)?, Some(credential))
            }
            Wire::RemoveUserScramCredential(it) => {
                Self::Credential(it.name.clone(), ScramHash::from_code(it.mechanism)?, None)
            }
            Wire::DelegationToken(it) => Self::Token(Token {
                id: it.token_id.clone(),
                owner: it.owner.clone(),
                requester: it.requester.clone(),
                renewers: it.renewers.clone(),
                issued_ms: it.issue_timestamp,
                expiry_ms: it.expiration_timestamp,
                max_ms: it.max_timestamp,
            }),
            Wire::RemoveDelegationToken(it) => Self::RemoveToken(it.token_id.clone()),
            Wire::Config(it) => Self::Entry(Entry {
                kind: [EntryKind::User, EntryKind::GlobalParameter, EntryKind::SealingKey]
                    .into_iter()
                    .find(|kind| *kind as i8 == it.resource_type)?,
                name: it.resource_name.clone(),
                key: it.name.clone(),
                value: it.value.clone(),
            }),
            _ => return None,
        })
    }

    pub(crate) fn into_record(self) -> Wire {
        match self {
            Self::AddAcl(id, acl) => Wire::AccessControlEntry(AccessControlEntryRecord {
                id: Uuid(id),
                resource_type: acl.resource_type as i8,
                resource_name: acl.name,
                pattern_type: acl.pattern_type as i8,
                principal: acl.principal,
                host: acl.host,
                operation: acl.operation as i8,
                permission_type: acl.permission as i8,
            }),
            Self::RemoveAcl(id) => {
                Wire::RemoveAccessControlEntry(RemoveAccessControlEntryRecord { id: Uuid(id) })
            }
            Self::Token(it) => Wire::DelegationToken(DelegationTokenRecord {
                token_id: it.id,
                owner: it.owner,
                requester: it.requester,
                renewers: it.renewers,
                issue_timestamp: it.issued_ms,
                expiration_timestamp: it.expiry_ms,
                max_timestamp: it.max_ms,
            }),
            Self::Entry(entry) => entry.into_record(),
            Self::RemoveToken(token_id) => {
                Wire::RemoveDelegationToken(RemoveDelegationTokenRecord { token_id })
            }
            Self::Credential(name, hash, Some(it)) => Wire::UserScramCredential(UserScramCredentialRecord {
                name,
                mechanism: hash as i8,
                salt: it.salt.into(),
                stored_key: it.stored_key.into(),
                server_key: it.server_key.into(),
                iterations: it.iterations.cast_signed(),
            }),
            Self::Credential(name, hash, None) => {
                Wire::RemoveUserScramCredential(RemoveUserScramCredentialRecord {
                    name,
                    mechanism: hash as i8,
                })
            }
        }
    }
}
