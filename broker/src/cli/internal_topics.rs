//! What the records of internal topics mean, for `dump-log`.

use net::protocol::records::{GroupRecord, MetadataRecord, TransactionRecord};
use storage::dump_log::SECRET;

use crate::config::is_secret;
use crate::metadata::CLUSTER_METADATA;
use crate::metadata::{GROUP_TOPIC, TOPOLOGY_TOPIC, TRANSACTION_TOPIC};

/// A record in words, if it is of an internal topic.
#[must_use]
pub fn describe(topic: &str, key: Option<&[u8]>, value: Option<&[u8]>) -> Option<String> {
    let told = match topic {
        GROUP_TOPIC => GroupRecord::decode(key?, value).map(|record| format!("{record:?}")),
        TRANSACTION_TOPIC => TransactionRecord::decode(key?, value).map(|record| format!("{record:?}")),
        CLUSTER_METADATA => MetadataRecord::decode(value?).map(|record| without_secrets(&record)),
        TOPOLOGY_TOPIC => {
            let record = topology::Record::from_log(key?, value).ok()?;
            return record
                .parameter()
                .map(|(component, name)| format!("Parameter({component}, name: {name:?}) {SECRET}"));
        }
        _ => return None,
    };
    Some(told.unwrap_or_else(|error| format!("cannot decode: {error}")))
}

fn without_secrets(record: &MetadataRecord) -> String {
    match record {
        MetadataRecord::UserScramCredential(it) => {
            format!("UserScramCredential(name: {:?}, mechanism: {}) {SECRET}", it.name, it.mechanism)
        }
        MetadataRecord::DelegationToken(it) => format!("DelegationToken(owner: {:?}) {SECRET}", it.owner),
        MetadataRecord::Config(it)
            if is_secret(&it.name) || it.resource_type >= crate::metadata::EntryKind::Link as i8 =>
        {
            format!("Config(resource_name: {:?}, name: {:?}) {SECRET}", it.resource_name, it.name)
        }
        _ => format!("{record:?}"),
    }
}

#[cfg(test)]
mod tests {
    use net::protocol::records::offset_commit::OffsetCommitKey;
    use net::protocol::records::topic_record::TopicRecord;
    use net::protocol::{RecordKey, encode_metadata};

    use super::*;

    #[test]
    fn records_of_internal_topics_are_told_in_words() {
        let key = OffsetCommitKey { group: "readers".to_owned(), topic: "orders".to_owned(), partition: 3 };
        let key = key.encode().unwrap();
        let told = describe(GROUP_TOPIC, Some(&key), None).unwrap();
        for word in ["OffsetCommit", "readers", "orders", "3", "None"] {
            assert!(told.contains(word), "{word} is not in {told}");
        }
        let topic = TopicRecord { name: "orders".to_owned(), ..TopicRecord::default() };
        let told = describe(CLUSTER_METADATA, None, Some(&encode_metadata(&topic, 0).unwrap())).unwrap();
        assert!(told.contains("Topic") && told.contains("orders"), "{told}");
        let told = describe(GROUP_TOPIC, Some(b"\xff\xff"), None).unwrap();
        assert!(told.starts_with("cannot decode"), "{told}");
        assert_eq!(describe("orders", Some(b"k"), Some(b"v")), None);
    }
}
