//! Deletes the records of many partitions, with few requests to each leader.

use std::collections::BTreeMap;

use net::protocol::delete_records::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic};

use super::{delete_records, offsets};
use crate::brokers::{Brokers, EARLIEST, LATEST, Position, READ_UNCOMMITTED, TIMEOUT_MS, only};
use crate::{Client, Error, Result, check};

/// The most partitions in one request.
const PARTITIONS_MAX: usize = 2000;

/// An offset for each partition.
pub type Offsets = BTreeMap<i32, i64>;

/// The offsets before which a purge deletes.
///
/// # Errors
/// An offset is past the end of a partition, or as [`Brokers::ask`].
pub fn plan(brokers: &mut Brokers<'_>, topic: &str, only: Option<i32>, before: Position) -> Result<Offsets> {
    let partitions = brokers.chosen(topic, only)?;
    let mut at = |time| {
        let together =
            |client: &mut Client, some: &[i32]| offsets(client, topic, some, time, READ_UNCOMMITTED);
        by_leader(brokers, topic, &partitions, together, |brokers, index| {
            brokers.offset_at(topic, index, time)
        })
    };
    let mut ends = at(LATEST)?;
    match before {
        Position::Time(LATEST) => {}
        Position::Time(time) => ends.extend(at(time)?.into_iter().filter(|found| found.1 >= 0)),
        Position::Offset(offset) => {
            // It may be a time in milliseconds, and would take everything.
            if let Some((index, end)) = ends.iter().find(|it| *it.1 < offset) {
                return Err(Error::Invalid(format!(
                    "{topic}-{index} ends at offset {end}, before {offset}, so nothing is deleted: write `latest` for all records, or a time as 2026-01-31T12:00:00Z"
                )));
            }
            ends.extend(at(EARLIEST)?.into_iter().map(|(index, start)| (index, start.max(offset))));
        }
    }
    Ok(ends)
}

/// Delete the records before these offsets, and return the new first offsets.
///
/// # Errors
/// As [`Brokers::ask`]. Other partitions may have been purged.
pub fn apply(brokers: &mut Brokers<'_>, name: &str, plan: &Offsets) -> Result<Offsets> {
    let together = |client: &mut Client, some: &[i32]| {
        let asked = |index: &i32| DeleteRecordsPartition { partition_index: *index, offset: plan[index] };
        let partitions = Vec::from_iter(some.iter().map(asked));
        let topics = [DeleteRecordsTopic { name, partitions: partitions[..].into() }];
        let request = DeleteRecordsRequest { topics: topics[..].into(), timeout_ms: TIMEOUT_MS };
        let results = only(client.call(2, &request)?.topics)?.partitions.into_iter();
        Ok(results
            .map(|it| (it.partition_index, check(it.error_code, None).map(|()| it.low_watermark)))
            .collect())
    };
    let partitions = Vec::from_iter(plan.keys().copied());
    by_leader(brokers, name, &partitions, together, |brokers, index| {
        delete_records(brokers, name, index, plan[&index])
    })
}

/// Ask each leader once about its partitions `together`, and retry those that fail `alone`.
fn by_leader(
    brokers: &mut Brokers<'_>,
    topic: &str,
    partitions: &[i32],
    together: impl Fn(&mut Client, &[i32]) -> Result<BTreeMap<i32, Result<i64>>>,
    alone: impl Fn(&mut Brokers<'_>, i32) -> Result<i64>,
) -> Result<Offsets> {
    let (mut led, mut found) = (BTreeMap::<_, Vec<i32>>::new(), BTreeMap::new());
    for &index in partitions {
        led.entry(brokers.leader(topic, index).ok()).or_default().push(index);
    }
    for (leader, all) in led {
        let Some(mut client) = leader.and_then(|id| brokers.open(id).ok()) else { continue };
        found.extend(all.chunks(PARTITIONS_MAX).map_while(|some| together(&mut client, some).ok()).flatten());
    }
    let settle = |&index| {
        let settled = found.remove(&index).filter(|it| !it.as_ref().is_err_and(Error::is_retriable));
        Ok((index, settled.unwrap_or_else(|| alone(brokers, index))?))
    };
    partitions.iter().map(settle).collect()
}
