//! Offsets of many groups and partitions, in few requests and without retries.

use std::collections::BTreeMap;

use net::protocol::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use net::protocol::offset_fetch::{OffsetFetchRequest, OffsetFetchRequestGroup};

use super::Offsets;
use crate::brokers::Brokers;
use crate::{Client, Result};

/// Small requests keep a shard's turns short.
const PARTITIONS_AT_ONCE: usize = 500;

/// The committed offsets of groups with one coordinator. Groups for which it returns an error are left out.
///
/// # Errors
/// The request fails as a whole.
pub fn committed_by_many(client: &mut Client, ids: &[&str]) -> Result<BTreeMap<String, Offsets>> {
    let asked = |&group_id| OffsetFetchRequestGroup { group_id, topics: None, ..Default::default() };
    let groups = Vec::from_iter(ids.iter().map(asked));
    let response = client.call(8, &OffsetFetchRequest { groups: groups[..].into(), ..Default::default() })?;
    let found = response.groups.into_iter().filter(|group| group.error_code == 0).map(|group| {
        let offsets = group.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|it| ((topic.name.clone(), it.partition_index), it.committed_offset))
        });
        (group.group_id, offsets.filter(|(_, offset)| *offset >= 0).collect())
    });
    Ok(found.collect())
}

/// The first offset at or after a time in each of these distinct partitions, or -1 if there is none. A partition is left out if it has
/// no leader that responds.
#[must_use]
pub fn offsets_at<'a>(
    brokers: &Brokers<'_>,
    partitions: impl IntoIterator<Item = &'a (String, i32)>,
    timestamp: i64,
) -> Offsets {
    let mut led = BTreeMap::<i32, BTreeMap<&str, Vec<_>>>::new();
    for &(ref topic, partition_index) in partitions {
        if let Ok(leader) = brokers.leader(topic, partition_index) {
            let partition = ListOffsetsPartition { partition_index, timestamp, ..Default::default() };
            led.entry(leader).or_default().entry(topic).or_default().push(partition);
        }
    }
    let responses = brokers.survey(&led.keys().copied().collect(), |id, client| {
        let mut pieces = led[&id]
            .iter()
            .flat_map(|(name, all)| all.chunks(PARTITIONS_AT_ONCE).map(|it| (*name, it)))
            .peekable();
        let mut found = Offsets::new();
        while pieces.peek().is_some() {
            let (mut topics, mut left) = (Vec::new(), PARTITIONS_AT_ONCE);
            while let Some((name, partitions)) = pieces.next_if(|it| it.1.len() <= left) {
                left -= partitions.len();
                topics.push(ListOffsetsTopic { name, partitions: partitions.into() });
            }
            let request =
                ListOffsetsRequest { replica_id: -1, topics: topics[..].into(), ..Default::default() };
            // Version 9 adds the offsets of tiered storage.
            for topic in client.call(if timestamp < -3 { 9 } else { 7 }, &request)?.topics {
                let known = topic.partitions.iter().filter(|it| it.error_code == 0);
                found.extend(known.map(|it| ((topic.name.clone(), it.partition_index), it.offset)));
            }
        }
        Ok(found)
    });
    responses.into_values().flatten().flatten().collect()
}
