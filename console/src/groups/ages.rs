//! The lag in seconds of single partitions, which takes a fetch for each.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use ::security::acl::{Operation, ResourceType};
use client::brokers::{EARLIEST, unix_ms};
use client::groups::{self, Offsets};
use model::TopicId;

use super::brokers_of;
use crate::{Call, Result};

/// No fetch starts later than this. The next request continues with the other partitions.
const TIME_MAX: Duration = Duration::from_millis(300);
const REMEMBERED_MAX: usize = 10_000;

/// Timestamps by topic, partition and offset, so that nothing is read twice for a group that stands still.
#[derive(Default)]
struct Timestamps(Mutex<BTreeMap<(TopicId, i32, i64), i64>>);

/// The age of the first record from each offset on, where the user may read it.
pub(super) fn seconds(call: &Call<'_>, offsets: &Offsets) -> Result<BTreeMap<(String, i32), i64>> {
    let readable = offsets.keys().filter(|it| call.may(Operation::Read, ResourceType::Topic, &it.0));
    let (brokers, state) = (&mut brokers_of(call, readable.clone())?, call.state::<Timestamps>());
    let known = || state.0.lock().unwrap_or_else(PoisonError::into_inner);
    if known().len() >= REMEMBERED_MAX {
        known().clear();
    }
    let (starts, began, mut ages) =
        (groups::offsets_at(brokers, readable, EARLIEST), Instant::now(), BTreeMap::new());
    for (key, start) in starts {
        let (Some(offset), Ok(topic)) = (offsets.get(&key), brokers.topic(&key.0)) else { continue };
        let place = (topic.topic_id, key.1, start.max(*offset));
        let mut time = known().get(&place).copied();
        if time.is_none() {
            let read = (began.elapsed() < TIME_MAX)
                .then(|| groups::first_timestamp(brokers, &key.0, key.1, place.2));
            let Some(Ok(found)) = read else { continue };
            known().extend(found.map(|ms| (place, ms)));
            time = found;
        }
        ages.insert(key, time.map_or(0, |ms| unix_ms(SystemTime::now()).saturating_sub(ms).max(0) / 1_000));
    }
    Ok(ages)
}
