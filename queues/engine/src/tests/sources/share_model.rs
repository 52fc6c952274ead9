//! What a share-partition must do, one record at a time.

use std::collections::BTreeMap;
use std::ops::Range;

use queue_types::*;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    /// Available from this time on.
    Waiting(u64),
    Locked {
        member: u64,
        until: u64,
    },
    Dead(DeathReason),
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Record {
    pub(super) state: State,
    expiry: u64,
    priority: u8,
    deliveries: u32,
}

#[derive(Debug, Default)]
pub(super) struct Model {
    pub(super) settings: ShareSettings,
    pub(super) now: u64,
    pub(super) cursor: u64,
    pub(super) log_start: u64,
    /// The unfinished records.
    pub(super) records: BTreeMap<u64, Record>,
}

const fn after(now: u64, delay_ms: u64) -> State {
    State::Waiting(if delay_ms == 0 { now } else { now + delay_ms + 1 })
}

impl Model {
    pub(super) fn start(&self) -> u64 {
        self.records.keys().next().copied().unwrap_or(self.cursor)
    }

    pub(super) fn add(&mut self, run: &ShareRun) {
        let expiry = run.ttl_ms.map_or(u64::MAX, |ttl| self.now + run.delay_ms + ttl);
        let record = Record {
            state: after(self.now, run.delay_ms),
            expiry,
            priority: run.priority,
            deliveries: run.deliveries,
        };
        self.records.extend((run.first..).take(run.count as usize).map(|offset| (offset, record)));
    }

    fn is_available(&self, record: &Record) -> bool {
        matches!(record.state, State::Waiting(due) if due <= self.now) && record.expiry > self.now
    }

    /// The highest priority of the available records.
    pub(super) fn top_priority(&self) -> Option<u8> {
        self.records.values().filter(|it| self.is_available(it)).map(|it| it.priority).max()
    }

    pub(super) fn taken(&mut self, member: u64, taken: &ShareRecords) {
        for offset in taken.offsets.clone() {
            let record = self.records[&offset];
            assert!(self.is_available(&record), "{offset} is {record:?} at {}", self.now);
            assert_eq!(
                (Some(record.priority), record.deliveries + 1),
                (self.top_priority(), taken.deliveries)
            );
            let state = State::Locked { member, until: self.now + self.settings.lock_ms };
            self.records.insert(offset, Record { state, deliveries: taken.deliveries, ..record });
        }
    }

    /// The offsets of the locks whose member and end pass the filter.
    pub(super) fn locked(&self, filter: impl Fn(u64, u64) -> bool) -> Vec<u64> {
        let passes =
            |it: &Record| matches!(it.state, State::Locked { member, until } if filter(member, until));
        self.records.iter().filter(|(_, it)| passes(it)).map(|(offset, _)| *offset).collect()
    }

    pub(super) fn may_settle(&self, member: u64, mut range: Range<u64>) -> bool {
        let held = self.locked(|holder, _| holder == member);
        range.all(|offset| offset < self.start() || held.contains(&offset))
    }

    pub(super) fn settle(&mut self, offsets: impl IntoIterator<Item = u64>, verdict: Verdict) {
        let ShareSettings { lock_ms, delivery_limit, backoff_ms, backoff_max_ms, .. } = self.settings;
        for offset in offsets {
            let Some(mut record) = self.records.remove(&offset) else { continue };
            let State::Locked { member, .. } = record.state else { panic!("{offset} is not locked") };
            record.state = match verdict {
                Verdict::Accept => continue,
                Verdict::Release if record.deliveries >= delivery_limit => {
                    State::Dead(DeathReason::DeliveryLimit)
                }
                Verdict::Release => {
                    after(self.now, backoff_max_ms.min(backoff_ms << (record.deliveries - 1)))
                }
                Verdict::Reject => State::Dead(DeathReason::Rejected),
                Verdict::Renew => State::Locked { member, until: self.now + lock_ms },
                Verdict::Unseen => State::Waiting(self.now),
                Verdict::Expire => State::Dead(DeathReason::Expired),
            };
            record.deliveries -= u32::from(matches!(verdict, Verdict::Unseen | Verdict::Expire));
            self.records.insert(offset, record);
        }
    }

    pub(super) fn check_dead(&self, dead: &ShareRecords, reason: DeathReason) {
        for offset in dead.offsets.clone().filter(|&offset| offset >= self.log_start) {
            let record = self.records[&offset];
            let has_expired = matches!(record.state, State::Waiting(_)) && record.expiry <= self.now;
            let state = if has_expired { State::Dead(DeathReason::Expired) } else { record.state };
            assert_eq!((state, record.deliveries), (State::Dead(reason), dead.deliveries), "{offset}");
        }
    }
}
