//! How far groups are behind. Coordinators are asked about many groups at a time, and leaders once about each position.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::time::SystemTime;

use net::protocol::list_groups::ListedGroup;

use crate::brokers::{Brokers, EARLIEST, LATEST, READ_UNCOMMITTED, Target, unix_ms};
use crate::consumer::judged;
use crate::groups::{Kind, Member, Offsets, committed, committed_by_many, describe_many, listed, members};
use crate::{Client, Error, Result, share_groups};

/// Groups in one request.
const GROUPS_AT_ONCE: usize = 200;

/// What is read at a time to get past markers.
const PEEK_BYTES: i32 = 4_096;

/// How far a group is behind in a partition that it is assigned or has an offset in.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Lag {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The group's offset, if it has committed one.
    pub committed: Option<i64>,
    /// The high watermark, if the partition has a leader.
    pub end: Option<i64>,
    /// The age of the oldest record that the group has not consumed, if both offsets are known.
    pub seconds: Option<i64>,
    /// For a share group, the records that it has not finished.
    unfinished: Option<i64>,
}

impl Lag {
    /// The lag in offsets.
    #[must_use]
    pub fn offsets(&self) -> Option<i64> {
        self.unfinished.or(self.end.zip(self.committed).map(|(end, committed)| (end - committed).max(0)))
    }
}

/// The partitions that a group is assigned or has an offset in, each with that offset.
type Positions = BTreeMap<(String, i32), Option<i64>>;

/// A row for each partition that a group has an offset in or is assigned, with what is known of it; `None` if there is no
/// such group.
///
/// # Errors
/// As [`Brokers::ask`]. A partition without a leader is no error.
pub fn lag(brokers: &mut Brokers<'_>, group: &str) -> Result<Option<Vec<Lag>>> {
    let Some(positions) = positions_of(brokers, group)? else { return Ok(None) };
    let shared = share_groups::exists(brokers, group)?.then_some(group);
    Leaders::default().measure(brokers, positions, shared).map(Some)
}

/// As [`lag`], for all groups.
///
/// # Errors
/// As [`lag`].
pub fn lag_of_all(brokers: &mut Brokers<'_>) -> Result<BTreeMap<String, Vec<Lag>>> {
    let mut by_coordinator = BTreeMap::<i32, Vec<ListedGroup>>::new();
    let mut shared = BTreeSet::new();
    for (coordinator, group) in listed(brokers)?.into_values() {
        shared.extend((group.protocol_type == "share").then(|| group.group_id.clone()));
        by_coordinator.entry(coordinator).or_default().push(group);
    }
    let mut all = BTreeMap::new();
    for (coordinator, groups) in by_coordinator {
        for some in groups.chunks(GROUPS_AT_ONCE) {
            let mut found =
                match brokers.ask(Target::Broker(coordinator), |client| positions_of_many(client, some)) {
                    Err(Error::BrokerDown(_)) => BTreeMap::new(),
                    found => found?,
                };
            for id in some.iter().map(|group| &group.group_id) {
                // Its coordinator has changed or is loading.
                let positions =
                    found.remove(id).map_or_else(|| positions_of(brokers, id), |it| Ok(Some(it)))?;
                all.extend(positions.map(|positions| (id.clone(), positions)));
            }
        }
    }
    // The ends are read after all offsets, so that no group seems to be ahead of one.
    let mut leaders = Leaders::default();
    all.into_iter()
        .map(|(id, positions)| {
            leaders.measure(brokers, positions, shared.get(&id).map(String::as_str)).map(|rows| (id, rows))
        })
        .collect()
}

fn positions(members: &[Member], offsets: Offsets) -> Positions {
    let assigned = members.iter().flat_map(|it| &it.reads).map(|key| (key.clone(), None));
    assigned.chain(offsets.into_iter().map(|(key, offset)| (key, Some(offset)))).collect()
}

fn positions_of(brokers: &mut Brokers<'_>, group: &str) -> Result<Option<Positions>> {
    let (members, offsets) = (members(brokers, group)?, committed(brokers, group)?);
    Ok((members.is_some() || !offsets.is_empty()).then(|| positions(&members.unwrap_or_default(), offsets)))
}

/// The positions of groups with one coordinator. Those for which it returns an error are left out.
fn positions_of_many(client: &mut Client, groups: &[ListedGroup]) -> Result<BTreeMap<String, Positions>> {
    let (empty, active): (Vec<_>, Vec<_>) = groups.iter().partition(|it| it.group_state == "Empty");
    let mut members: BTreeMap<_, _> = empty.iter().map(|it| (it.group_id.clone(), Vec::new())).collect();
    for kind in Kind::ALL {
        let ids = Vec::from_iter(active.iter().filter(|it| Kind::of(it) == kind).map(|it| &*it.group_id));
        let described = describe_many(client, kind, &ids)?.into_iter();
        members.extend(described.filter_map(|(id, found)| Some((id, found.ok()?.members))));
    }
    let committed = committed_by_many(client, &Vec::from_iter(groups.iter().map(|it| &*it.group_id)))?;
    let found = committed
        .into_iter()
        .filter_map(|(id, offsets)| members.get(&id).map(|members| (id, positions(members, offsets))));
    Ok(found.collect())
}

/// What the leaders have said so far, by topic and partition.
#[derive(Default)]
struct Leaders {
    known: BTreeMap<(String, i32), Option<Known>>,
}

/// What is known of a partition that has a leader.
struct Known {
    end: i64,
    start: Option<i64>,
    /// By offset.
    ages_s: BTreeMap<i64, i64>,
}

impl Leaders {
    fn measure(
        &mut self,
        brokers: &mut Brokers<'_>,
        positions: Positions,
        share_group: Option<&str>,
    ) -> Result<Vec<Lag>> {
        // Kafka before 4.2 does not report this lag. The committed offsets then stand in for it.
        let progress =
            share_group.and_then(|id| share_groups::progress(brokers, id).ok()).unwrap_or_default();
        let mut rows = Vec::with_capacity(positions.len());
        for (key, committed) in positions {
            let (start, unfinished) = progress.get(&key).copied().unzip();
            let committed = start.or(committed);
            let measured = match self.measure_one(brokers, &key, committed) {
                Err(error) if is_unavailable(&error) => {
                    self.known.insert(key.clone(), None);
                    None
                }
                measured => measured?,
            };
            let (end, seconds) = measured.map_or((None, None), |(end, seconds)| (Some(end), seconds));
            rows.push(Lag { topic: key.0, partition: key.1, committed, end, seconds, unfinished });
        }
        Ok(rows)
    }

    /// The end of a partition, and the age of the record at `committed`; `None` if it has no leader.
    fn measure_one(
        &mut self,
        brokers: &mut Brokers<'_>,
        key: &(String, i32),
        committed: Option<i64>,
    ) -> Result<Option<(i64, Option<i64>)>> {
        let (topic, partition) = (&*key.0, key.1);
        if !self.known.contains_key(key) {
            brokers.leader(topic, partition)?;
            let end = brokers.offset_at(topic, partition, LATEST)?;
            self.known.insert(key.clone(), Some(Known { end, start: None, ages_s: BTreeMap::new() }));
        }
        let Some(Some(known)) = self.known.get_mut(key) else { return Ok(None) };
        let seconds = match committed {
            Some(offset) if offset < known.end && !known.ages_s.contains_key(&offset) => {
                let start = known.start.map_or_else(|| brokers.offset_at(topic, partition, EARLIEST), Ok)?;
                let age = match age_s(brokers, topic, partition, offset.max(start)) {
                    // Retention has moved the start since it was read.
                    Err(error) if error.is(net::protocol::ErrorCode::OffsetOutOfRange) => {
                        let start = brokers.offset_at(topic, partition, EARLIEST)?;
                        age_s(brokers, topic, partition, offset.max(start))?
                    }
                    age => age?,
                };
                known.start = Some(start);
                Some(*known.ages_s.entry(offset).or_insert(age))
            }
            _ => committed.map(|offset| known.ages_s.get(&offset).copied().unwrap_or(0)),
        };
        Ok(Some((known.end, seconds)))
    }
}

/// Whether a partition has no leader, or is damaged. The others are measured all the same.
fn is_unavailable(error: &Error) -> bool {
    use net::protocol::ErrorCode::{CorruptMessage, KafkaStorageError, UnknownServerError};
    error.needs_operator()
        || matches!(error, Error::NoLeader { .. })
        || [CorruptMessage, KafkaStorageError, UnknownServerError].into_iter().any(|code| error.is(code))
}

/// The age of the first batch from an offset on that has anything for a consumer; 0 if there is none.
fn age_s(brokers: &mut Brokers<'_>, topic: &str, partition: i32, next: i64) -> Result<i64> {
    let time = first_timestamp(brokers, topic, partition, next)?;
    Ok(time.map_or(0, |ms| (unix_ms(SystemTime::now()) - ms).max(0) / 1_000))
}

/// The timestamp of the first batch from an offset on that has anything for a consumer.
///
/// # Errors
/// As [`Brokers::ask`].
pub fn first_timestamp(
    brokers: &mut Brokers<'_>,
    topic: &str,
    partition: i32,
    mut next: i64,
) -> Result<Option<i64>> {
    loop {
        let data = brokers.fetch(topic, partition, next, READ_UNCOMMITTED, PEEK_BYTES)?;
        match model::first_timestamp(judged(&data).map(|(batch, _)| batch)) {
            ControlFlow::Break(time) => return Ok(time),
            ControlFlow::Continue(behind) => next = behind.0,
        }
    }
}
