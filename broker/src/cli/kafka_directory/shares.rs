//! The progress of Kafka's share groups, from `__share_group_state`, as the windows that group coordinators store.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;

use anyhow::Context;
use model::{Offset, TopicId};
use net::protocol::records::ShareRecord;
use replication::link::ShareState;
use serde::{Deserialize, Serialize};

use super::log_files::LogFiles;
use crate::metadata::MetadataImage;

pub(crate) const SHARE_STATE_TOPIC: &str = "__share_group_state";

/// The largest window. Finished records beyond it are delivered again.
const WINDOW_MAX: i64 = 10_000;
/// A window has one digit of this radix for each delivery count.
const RADIX: u32 = 36;
/// Kafka's delivery states ACKNOWLEDGED and ARCHIVED. A record that is ARCHIVING has no dead letter yet, so it is not finished.
const FINISHED: [i8; 2] = [2, 4];

/// The state of one share-partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct InheritedShare {
    pub(crate) group_id: String,
    pub(crate) topic_id: [u8; 16],
    pub(crate) partition: i32,
    /// The first record that is not finished.
    pub(crate) start: i64,
    /// As in [`ShareState`].
    pub(crate) deliveries: String,
}

/// By group, topic and partition.
#[derive(Debug, Default)]
struct States(BTreeMap<(String, TopicId, i32), State>);

#[derive(Debug)]
struct State {
    /// -1 until the group has read the partition.
    start: i64,
    /// They may overlap.
    batches: Vec<Batch>,
}

#[derive(Debug)]
struct Batch {
    first: i64,
    last: i64,
    state: i8,
    count: i16,
}

/// The state of every share-partition that a group has begun to read.
///
/// # Errors
/// A partition of the topic is missing or damaged, or has a record of an unknown type or version.
pub(super) fn read(log_dirs: &[PathBuf], image: &MetadataImage) -> anyhow::Result<Vec<InheritedShare>> {
    let mut states = States::default();
    for partition in image.topic(SHARE_STATE_TOPIC).iter().flat_map(|topic| topic.partition_ids()) {
        let name = format!("{SHARE_STATE_TOPIC}-{}", partition.0);
        let dir = log_dirs.iter().map(|dir| dir.join(&name)).find(|dir| dir.is_dir());
        let files = LogFiles::list(&dir.with_context(|| format!("{name} is in none of log.dirs"))?)?;
        files.read(Offset::ZERO, &mut |batch| {
            Ok(storage::each_record(batch, |record| {
                let (value, _) = record.value_and_headers().map_err(io::Error::other)?;
                let decoded = ShareRecord::decode(record.key.unwrap_or_default(), value);
                states.apply(decoded.map_err(io::Error::other)?);
                Ok(())
            })?)
        })?;
    }
    Ok(states.into_windows())
}

impl States {
    /// A snapshot replaces the state, and an update adds to it.
    fn apply(&mut self, record: ShareRecord) {
        macro_rules! batches {
            ($value:expr) => {
                $value.state_batches.iter().map(|it| Batch {
                    first: it.first_offset,
                    last: it.last_offset,
                    state: it.delivery_state,
                    count: it.delivery_count,
                })
            };
        }
        match record {
            ShareRecord::ShareSnapshot(key, None) => {
                drop(self.0.remove(&(key.group_id, key.topic_id, key.partition)))
            }
            ShareRecord::ShareSnapshot(key, Some(value)) => {
                let state = State { start: value.start_offset, batches: batches!(value).collect() };
                self.0.insert((key.group_id, key.topic_id, key.partition), state);
            }
            ShareRecord::ShareUpdate(key, Some(value)) => {
                let entry = self.0.entry((key.group_id, key.topic_id, key.partition));
                let state = entry.or_insert(State { start: -1, batches: Vec::new() });
                let start = if value.start_offset < 0 { state.start } else { value.start_offset };
                state.start = start;
                state.batches.extend(batches!(value));
                state.batches.retain(|batch| batch.last >= start);
            }
            ShareRecord::ShareUpdate(_, None) => {}
        }
    }

    fn into_windows(self) -> Vec<InheritedShare> {
        let begun = self.0.into_iter().filter(|(_, state)| state.start >= 0);
        let inherited = begun.map(|((group_id, topic_id, partition), state)| {
            let (start, deliveries) = state.into_window();
            InheritedShare { group_id, topic_id: topic_id.0, partition, start, deliveries }
        });
        inherited.collect()
    }
}

impl State {
    fn into_window(mut self) -> (i64, String) {
        // Where batches overlap, Kafka prefers the higher delivery count, and then the higher state.
        self.batches.sort_by_key(|batch| (batch.count, batch.state));
        let mut window = Vec::new();
        for batch in &self.batches {
            let index =
                |offset: i64| usize::try_from(offset.saturating_sub(self.start).min(WINDOW_MAX)).unwrap_or(0);
            let (first, end) = (index(batch.first), index(batch.last.saturating_add(1)));
            let count = char::from_digit(batch.count.try_into().unwrap_or(0), RADIX).unwrap_or('z');
            window.resize(window.len().max(end), '0');
            window[first.min(end)..end].fill(if FINISHED.contains(&batch.state) {
                ShareState::COMPLETE
            } else {
                count
            });
        }
        let window = String::from_iter(window);
        let open = window.trim_start_matches(ShareState::COMPLETE);
        let finished = i64::try_from(window.len() - open.len()).unwrap_or(0);
        (self.start.saturating_add(finished), open.trim_end_matches('0').to_owned())
    }
}

#[cfg(test)]
mod tests {
    use net::protocol::records::share_snapshot::{ShareSnapshotKey, ShareSnapshotValue};
    use net::protocol::records::share_update::{ShareUpdateKey, ShareUpdateValue, StateBatch};

    use super::*;

    fn snapshot(start: Option<i64>) -> ShareRecord {
        let value = start.map(|start_offset| ShareSnapshotValue { start_offset, ..Default::default() });
        ShareRecord::ShareSnapshot(ShareSnapshotKey::default(), value)
    }

    fn update(
        start_offset: i64,
        (first_offset, last_offset): (i64, i64),
        delivery_state: i8,
        delivery_count: i16,
    ) -> ShareRecord {
        let state_batches = vec![StateBatch { first_offset, last_offset, delivery_state, delivery_count }];
        let value = ShareUpdateValue { start_offset, state_batches, ..Default::default() };
        ShareRecord::ShareUpdate(ShareUpdateKey::default(), Some(value))
    }

    #[test]
    fn only_finished_records_are_skipped() {
        for (case, log, expected) in [
            ("never read", vec![snapshot(Some(-1))], None),
            ("deleted", vec![snapshot(Some(5)), snapshot(None)], None),
            ("accepted in order", vec![snapshot(Some(-1)), update(5, (5, 9), 2, 1)], Some((10, ""))),
            ("one is released", vec![update(5, (5, 5), 0, 1), update(-1, (7, 8), 2, 1)], Some((5, "10.."))),
            ("and then accepted", vec![update(5, (5, 6), 0, 1), update(5, (5, 5), 2, 2)], Some((6, "1"))),
            ("a late release", vec![update(5, (6, 6), 4, 2), update(5, (5, 6), 0, 1)], Some((5, "1."))),
            ("no dead letter yet", vec![update(5, (2, 5), 3, 5)], Some((5, "5"))),
            ("reset", vec![update(5, (5, 9), 2, 1), snapshot(Some(0))], Some((0, ""))),
            ("beyond the window", vec![update(0, (20_000, i64::MAX), 2, 1)], Some((0, ""))),
        ] {
            let mut states = States::default();
            log.into_iter().for_each(|record| states.apply(record));
            let windows = states.into_windows();
            assert_eq!(windows.first().map(|it| (it.start, &*it.deliveries)), expected, "{case}");
        }
    }
}
