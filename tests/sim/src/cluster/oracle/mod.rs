//! What clients know of a cluster, and what may never become of it: one invariant per file.
//!
//! The oracle outlives every broker. What was sent and not answered is unknown: it may have happened, may still happen, or
//! never will.

mod acknowledged;
mod batches;
mod commits;
mod deliveries;
mod expiry;
mod ownership;
mod producers;
mod promises;
mod settings;
mod topics;
pub(crate) mod transactions;
mod watermarks;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use model::{RecordBatch, Uuid};
use runtime::Clock;
use runtime::sim::SimClock;
use runtime::sync::Notify;

pub(crate) use batches::{BatchId, SentBatches};
pub(crate) use commits::CommitToken;
pub(crate) use deliveries::DELIVERY_LIMIT;
pub(crate) use promises::{Promise, Promises};
pub(crate) use topics::TopicsAsked;
pub(crate) use watermarks::{Floor, Watermarks};

/// An invariant that does not hold.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Broken {
    /// The file that has the invariant, or what else has failed.
    pub invariant: &'static str,
    /// What was seen.
    pub what: String,
}

impl fmt::Display for Broken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.invariant, self.what)
    }
}

/// A partition of one topic, whatever others had its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PartitionKey {
    pub(crate) topic_id: Uuid,
    pub(crate) partition: i32,
}

/// What is known of a partition.
#[derive(Debug, Default)]
struct Known {
    places: acknowledged::Places,
    written: producers::Written,
    expiry: expiry::Expiry,
    /// How far the partition was known to go, and from when on.
    ends: Vec<(i64, u64)>,
    /// How far consumers have read it.
    read_end: i64,
}

/// What was known of a partition when somebody asked for its records.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Asked {
    log_start: i64,
    losses: u32,
}

/// Judges everything that clients are told.
pub(crate) struct Oracle {
    clock: SimClock,
    pub(crate) batches: SentBatches,
    pub(crate) promises: Promises,
    pub(crate) history: RefCell<transactions::History>,
    pub(crate) settings: settings::Settings,
    pub(crate) ownership: RefCell<ownership::Ownership>,
    pub(crate) deliveries: RefCell<BTreeMap<PartitionKey, deliveries::Deliveries>>,
    partitions: RefCell<BTreeMap<PartitionKey, Known>>,
    /// Topics of which a power cut may take what was acknowledged, and how many there were since.
    volatile: RefCell<BTreeMap<Uuid, u32>>,
    /// Topics whose records retention may remove.
    expiring: RefCell<BTreeSet<Uuid>>,
    commits: RefCell<commits::Commits>,
    topics: RefCell<topics::Topics>,
    broken: RefCell<Option<Broken>>,
    changed: Notify,
    story: Option<RefCell<Vec<String>>>,
}

impl Oracle {
    /// Know nothing yet. With `tells` it keeps all that happens, in words.
    pub(crate) fn new(clock: SimClock, tells: bool) -> Self {
        Self {
            clock,
            batches: SentBatches::default(),
            history: RefCell::default(),
            promises: Promises::default(),
            settings: settings::Settings::default(),
            ownership: RefCell::default(),
            deliveries: RefCell::default(),
            partitions: RefCell::default(),
            volatile: RefCell::default(),
            expiring: RefCell::default(),
            commits: RefCell::default(),
            topics: RefCell::default(),
            broken: RefCell::default(),
            changed: Notify::new(),
            story: tells.then(RefCell::default),
        }
    }

    /// Add a line to the story.
    pub(crate) fn tell(&self, line: impl FnOnce() -> String) {
        if let Some(story) = &self.story {
            let now = self.clock.now().0;
            story.borrow_mut().push(format!(
                "{:>5}.{:06} s  {}",
                now / 1_000_000_000,
                now / 1_000 % 1_000_000,
                line()
            ));
        }
    }

    /// What has happened.
    pub(crate) fn story(&self) -> Vec<String> {
        self.story.as_ref().map_or_else(Vec::new, |story| story.borrow().clone())
    }

    /// Note that an invariant does not hold; the first one counts.
    pub(crate) fn broke(&self, invariant: &'static str, what: String) {
        self.tell(|| format!("BROKEN {invariant}: {what}"));
        self.broken.borrow_mut().get_or_insert(Broken { invariant, what });
        self.changed.notify_all();
    }

    fn check(&self, invariant: &'static str, about: impl fmt::Debug, checked: Result<(), String>) {
        if let Err(what) = checked {
            self.broke(invariant, format!("{about:?}: {what}"));
        }
    }

    /// Complete when something is broken.
    pub(crate) async fn until_broken(&self) -> Broken {
        loop {
            let changed = self.changed.notified();
            if let Some(broken) = self.broken.borrow().clone() {
                return broken;
            }
            changed.await;
        }
    }

    /// A topic may lose what it has acknowledged when the power goes.
    pub(crate) fn is_volatile(&self, topic_id: Uuid) {
        self.volatile.borrow_mut().entry(topic_id).or_default();
    }

    /// Retention may remove records of a topic.
    pub(crate) fn expires(&self, topic_id: Uuid) {
        self.expiring.borrow_mut().insert(topic_id);
    }

    /// A power cut: what was not durable is forgotten where that was agreed.
    pub(crate) fn lost_power(&self) {
        let mut volatile = self.volatile.borrow_mut();
        volatile.values_mut().for_each(|losses| *losses += 1);
        for (_, known) in
            self.partitions.borrow_mut().iter_mut().filter(|(key, _)| volatile.contains_key(&key.topic_id))
        {
            known.places.clear();
            known.written.clear();
            known.ends.clear();
        }
    }

    fn losses(&self, key: PartitionKey) -> u32 {
        self.volatile.borrow().get(&key.topic_id).copied().unwrap_or_default()
    }

    /// Whether power cuts have taken something away from a partition.
    pub(crate) fn has_lost(&self, key: PartitionKey) -> bool {
        self.losses(key) > 0
    }

    /// Somebody is about to ask for records of a partition, or to write some.
    pub(crate) fn asking(&self, key: PartitionKey) -> Asked {
        let partitions = self.partitions.borrow();
        let log_start = partitions.get(&key).map_or(0, |known| known.expiry.least());
        Asked { log_start, losses: self.losses(key) }
    }

    /// A batch was acknowledged at `base`.
    pub(crate) fn acknowledged(&self, key: PartitionKey, asked: Asked, base: i64, bytes: &[u8]) {
        let batch = RecordBatch::parse(bytes).expect("clients build whole batches");
        self.learn(key, asked, base, &batch);
        self.promises.give(Promise::Records);
    }

    /// A reader was told this of a partition.
    pub(crate) fn told(&self, key: PartitionKey, asked: Asked, floor: &mut Floor, told: Watermarks) {
        let losses = self.losses(key);
        if losses != asked.losses {
            return;
        }
        self.check("watermarks", key, floor.check(told, losses));
        let mut partitions = self.partitions.borrow_mut();
        let expires = self.expiring.borrow().contains(&key.topic_id);
        let expiry = &partitions.entry(key).or_default().expiry;
        let checked = expiry.check(told.log_start, asked.log_start, expires);
        drop(partitions);
        self.check("expiry", key, checked);
    }

    /// A reader that asked for `position` was sent these batches; yields where it goes on.
    pub(crate) fn read(
        &self,
        key: PartitionKey,
        asked: Asked,
        position: i64,
        high: Option<i64>,
        batches: &[RecordBatch<'_>],
    ) -> i64 {
        let mut next = position;
        for batch in batches {
            let (base, last) = (batch.base_offset().0, batch.last_offset().0);
            let fits = if next == position { base <= next && last >= next } else { base == next };
            if !fits {
                self.broke("acknowledged", format!("{key:?}: {base} to {last} follows {next}"));
            }
            if high.is_some_and(|high| last >= high) {
                self.broke("acknowledged", format!("{key:?}: {base} to {last} was read below {high:?}"));
            }
            self.learn(key, asked, base, batch);
            next = last + 1;
        }
        if let Some(known) = self.partitions.borrow_mut().get_mut(&key).filter(|_| next > position) {
            known.read_end = known.read_end.max(next);
        }
        next
    }

    /// How far consumers have read a partition.
    pub(crate) fn read_end(&self, key: PartitionKey) -> i64 {
        self.partitions.borrow().get(&key).map_or(0, |known| known.read_end)
    }

    fn learn(&self, key: PartitionKey, asked: Asked, base: i64, batch: &RecordBatch<'_>) {
        if self.losses(key) != asked.losses {
            return;
        }
        if let Err(error) = batch.verify_crc() {
            return self.broke("acknowledged", format!("{key:?} at {base}: {error}"));
        }
        let Some(sent) = self.batches.find(batch) else {
            return self.broke("acknowledged", format!("{key:?} has a batch at {base} that nobody sent"));
        };
        let last = base + i64::from(batch.last_offset_delta());
        let mut partitions = self.partitions.borrow_mut();
        let known = partitions.entry(key).or_default();
        let places = known.places.learn(base, last, sent.id);
        let written = known.written.learn(base, sent);
        if known.ends.last().is_none_or(|(end, _)| *end <= last) {
            known.ends.push((last + 1, self.clock.now().0));
        }
        drop(partitions);
        self.check("acknowledged", key, places);
        self.check("producers", key, written);
    }

    /// Since when there is known to be something at `position`.
    pub(crate) fn known_since(&self, key: PartitionKey, position: i64) -> Option<u64> {
        let partitions = self.partitions.borrow();
        let ends = &partitions.get(&key)?.ends;
        ends.get(ends.partition_point(|(end, _)| *end <= position)).map(|(_, since)| *since)
    }

    /// A reader has found the end of a partition.
    pub(crate) fn ends(&self, key: PartitionKey, end: i64) {
        let checked = self.partitions.borrow().get(&key).map_or(Ok(()), |known| known.places.all_below(end));
        self.check("acknowledged", key, checked);
    }

    /// Somebody is about to ask for a deletion of everything below `offset`.
    pub(crate) fn deleting_records(&self, key: PartitionKey, offset: i64) {
        self.partitions.borrow_mut().entry(key).or_default().expiry.ask(offset);
    }

    /// Everything below `offset` was deleted.
    pub(crate) fn deleted_records(&self, key: PartitionKey, offset: i64) {
        self.partitions.borrow_mut().entry(key).or_default().expiry.answered(offset);
    }

    /// A group member is about to commit.
    pub(crate) fn committing(&self, whose: (&str, &str, i32), offset: i64, generation: i32) -> CommitToken {
        self.commits.borrow_mut().begin(whose, offset, generation, self.clock.now().0)
    }

    /// A commit was answered.
    pub(crate) fn committed(&self, whose: (&str, &str, i32), token: CommitToken, happened: bool) {
        if happened {
            let checked = self.commits.borrow_mut().answered(whose, token, self.clock.now().0);
            self.check("commits", whose, checked);
            self.promises.give(Promise::Commit);
        } else {
            self.commits.borrow_mut().refused(whose, token);
        }
    }

    /// Who asked at `asked` was told the committed offset, -1 for none.
    pub(crate) fn read_commit(&self, whose: (&str, &str, i32), offset: i64, asked: u64) {
        let checked = self.commits.borrow().read(whose, offset, asked);
        self.check("commits", whose, checked);
    }

    /// A topic's creation, or its growth, was answered.
    pub(crate) fn created(&self, name: &str, id: Uuid, partitions: usize) {
        self.topics.borrow_mut().created(name, id, partitions, self.clock.now().0);
    }

    /// Somebody is about to delete a topic.
    pub(crate) fn deleting(&self, name: &str) {
        self.topics.borrow_mut().deleting(name);
    }

    /// A topic's deletion was answered.
    pub(crate) fn deleted(&self, id: Uuid) {
        self.topics.borrow_mut().deleted(id, self.clock.now().0);
    }

    /// Whether a topic's deletion was answered.
    pub(crate) fn is_deleted(&self, id: Uuid) -> bool {
        self.topics.borrow().is_deleted(id)
    }

    /// Somebody is about to ask a broker for metadata that has to know what was answered until then.
    pub(crate) fn asking_topics(&self, known_until: u64) -> TopicsAsked {
        self.topics.borrow().asking(known_until)
    }

    /// Somebody was told what a name stands for.
    pub(crate) fn told_topic(&self, asked: &TopicsAsked, name: &str, found: Option<(Uuid, usize)>) {
        let checked = self.topics.borrow().told(asked, name, found);
        self.check("topics", name, checked);
    }
}
