//! Records that go into a snapshot as they stand in the log: ACLs, SCRAM users and delegation tokens, which [`super::access`] also reads, and what only Apache
//! Kafka uses and wants back when it opens the directory again.

use bytes::Bytes;
use net::protocol::records::MetadataRecord as Wire;
use rpds::RedBlackTreeMapSync;

use super::entries::{EntryKind, OWN_TYPES_MIN};
use super::{AccessChange, MetadataImage};

/// Records by what they are about, as they stand in the log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct CarriedRecords(RedBlackTreeMapSync<Subject, Bytes>);

/// What a record is about. In the order in which Kafka wants to read them.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    Controller(i32),
    Config(i8, String, String),
    Right([u8; 16]),
    Scram(String, i8),
    DelegationToken(String),
    ZkMigration,
}

/// What a record does to the one before it.
enum Change {
    /// Takes its place.
    Set(Subject),
    /// Ends it.
    Remove(Subject),
}

impl CarriedRecords {
    /// Take up a record that stands in the log as `value`; yield by how many bytes there are more, and less.
    pub(super) fn apply(&mut self, record: Wire, value: &[u8]) -> (usize, usize) {
        let Some(change) = change_of(record) else { return (0, 0) };
        let (subject, after) = match change {
            Change::Set(subject) => (subject, Some(Bytes::copy_from_slice(value))),
            Change::Remove(subject) => (subject, None),
        };
        let difference = (after.as_ref().map_or(0, bytes_of), self.0.get(&subject).map_or(0, bytes_of));
        match after {
            Some(after) => self.0.insert_mut(subject, after),
            None => drop(self.0.remove_mut(&subject)),
        }
        difference
    }

    /// All of them, in an order in which they can be applied.
    pub(super) fn values(&self) -> impl Iterator<Item = &Bytes> {
        self.0.values()
    }

    /// The name, key and record of the entries of a kind, from this name and key on.
    fn entries_from(
        &self,
        kind: EntryKind,
        name: &str,
        key: &str,
    ) -> impl Iterator<Item = (&str, &str, &Bytes)> + use<'_> {
        self.0.range(Subject::Config(kind as i8, name.to_owned(), key.to_owned())..).map_while(
            move |(subject, record)| match subject {
                Subject::Config(of, name, key) if *of == kind as i8 => Some((&**name, &**key, record)),
                _ => None,
            },
        )
    }

    /// Whether any is of a kind that only Apache Kafka writes.
    pub(super) fn has_kafkas(&self) -> bool {
        // Those that this broker writes too are in the middle of the order.
        [self.0.first(), self.0.last()].into_iter().flatten().any(|(subject, _)| {
            !matches!(
                subject,
                Subject::Config(OWN_TYPES_MIN.., ..)
                    | Subject::Right(_)
                    | Subject::Scram(..)
                    | Subject::DelegationToken(_)
            )
        })
    }

    /// About what they take in memory.
    pub(super) fn bytes(&self) -> usize {
        self.0.values().map(bytes_of).sum()
    }
}

impl MetadataImage {
    /// The names that have entries of a kind, in order.
    pub(crate) fn entry_names(&self, kind: EntryKind) -> impl Iterator<Item = &str> {
        let first_from = move |name: &str| Some(self.carried.entries_from(kind, name, "").next()?.0);
        std::iter::successors(first_from(""), move |name| first_from(&format!("{name}\0")))
    }

    /// The entries of a name whose keys begin with `prefix`: the rest of each key, and the value.
    pub(crate) fn entries<'a>(
        &'a self,
        kind: EntryKind,
        name: &'a str,
        prefix: &'a str,
    ) -> impl Iterator<Item = (&'a str, String)> {
        self.carried.entries_from(kind, name, prefix).map_while(move |(of, key, record)| {
            let rest = key.strip_prefix(prefix).filter(|_| of == name)?;
            let Ok(Wire::Config(record)) = Wire::decode(record) else { return None };
            Some((rest, record.value?))
        })
    }

    /// The value of one entry.
    pub(crate) fn entry(&self, kind: EntryKind, name: &str, key: &str) -> Option<String> {
        self.entries(kind, name, key).next().filter(|(rest, _)| rest.is_empty()).map(|(_, value)| value)
    }

    /// The resource names of the ACLs that are carried but not enforced, because this release does not know one of their codes.
    pub(crate) fn unknown_acls(&self) -> impl Iterator<Item = String> {
        let records = self.carried_records().filter_map(|value| Wire::decode(value).ok());
        records.filter(|record| AccessChange::of(record).is_none()).filter_map(|record| match record {
            Wire::AccessControlEntry(acl) => Some(acl.resource_name),
            _ => None,
        })
    }
}

/// A record in all collections, without its bytes.
const RECORD_BYTES: usize = 150;

const fn bytes_of(record: &Bytes) -> usize {
    RECORD_BYTES + record.len()
}

/// `None` for what leaves nothing behind, and for what this version knows itself.
fn change_of(record: Wire) -> Option<Change> {
    use Change::{Remove, Set};
    let end_if = |ends: bool, subject| if ends { Remove(subject) } else { Set(subject) };
    Some(match record {
        Wire::RegisterController(record) => Set(Subject::Controller(record.controller_id)),
        Wire::UnregisterController(record) => Remove(Subject::Controller(record.controller_id)),
        Wire::Config(record) => {
            let subject = Subject::Config(record.resource_type, record.resource_name, record.name);
            end_if(record.value.is_none(), subject)
        }
        Wire::AccessControlEntry(record) => Set(Subject::Right(record.id.0)),
        Wire::RemoveAccessControlEntry(record) => Remove(Subject::Right(record.id.0)),
        Wire::UserScramCredential(record) => Set(Subject::Scram(record.name, record.mechanism)),
        Wire::RemoveUserScramCredential(record) => Remove(Subject::Scram(record.name, record.mechanism)),
        Wire::DelegationToken(record) => Set(Subject::DelegationToken(record.token_id)),
        Wire::RemoveDelegationToken(record) => Remove(Subject::DelegationToken(record.token_id)),
        Wire::ZkMigrationState(_) => Set(Subject::ZkMigration),
        Wire::Topic(_)
        | Wire::Partition(_)
        | Wire::PartitionChange(_)
        | Wire::RemoveTopic(_)
        | Wire::RegisterBroker(_)
        | Wire::BrokerRegistrationChange(_)
        | Wire::FenceBroker(_)
        | Wire::UnfenceBroker(_)
        | Wire::UnregisterBroker(_)
        | Wire::ClientQuota(_)
        | Wire::FeatureLevel(_)
        | Wire::ProducerIds(_)
        | Wire::ClearElr(_)
        | Wire::NoOp(_)
        | Wire::BeginTransaction(_)
        | Wire::EndTransaction(_)
        | Wire::AbortTransaction(_) => return None,
    })
}

#[cfg(test)]
mod tests {
    use net::protocol::records::config_record::ConfigRecord;

    use net::protocol::records::no_op_record::NoOpRecord;
    use net::protocol::records::register_controller_record::RegisterControllerRecord;

    use super::*;

    fn registered(controller_id: i32) -> Wire {
        Wire::RegisterController(RegisterControllerRecord { controller_id, ..Default::default() })
    }

    fn config(value: Option<&str>) -> Wire {
        let (resource_name, name) = ("group".to_owned(), "key".to_owned());
        Wire::Config(ConfigRecord { resource_type: 32, resource_name, name, value: value.map(str::to_owned) })
    }

    #[test]
    fn what_still_counts_stays_in_an_order_that_kafka_can_read() {
        let log =
            [registered(1), registered(1), config(Some("1")), Wire::NoOp(NoOpRecord {}), config(Some("2"))];
        let mut carried = CarriedRecords::default();
        let mut bytes = 0;
        let mut apply = |carried: &mut CarriedRecords, record: &Wire| {
            let (more, less) = carried.apply(record.clone(), &record.encode(0).expect("encodes"));
            bytes = bytes + more - less;
            assert_eq!(bytes, carried.bytes());
        };
        log.iter().for_each(|record| apply(&mut carried, record));
        let read = |carried: &CarriedRecords| -> Vec<Wire> {
            carried.values().map(|value| Wire::decode(value).expect("decodes")).collect()
        };
        let expected = [registered(1), config(Some("2"))];
        assert_eq!(read(&carried), expected);
        let mut again = CarriedRecords::default();
        for record in read(&carried) {
            again.apply(record.clone(), &record.encode(0).expect("encodes"));
        }
        assert_eq!(again, carried);
        apply(&mut carried, &config(None));
        assert_eq!(read(&carried).len(), 1);
    }
}
