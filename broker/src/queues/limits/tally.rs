//! A shard's counts of connections and channels, by virtual host and user.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// What is counted. Brokers send it to each other, so new variants go at the end.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Subject {
    VhostConnections(Arc<str>),
    UserConnections(Arc<str>),
    UserChannels(Arc<str>),
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    Admitted,
    /// Its limit is being checked.
    Claimed,
}

/// Invariant: an entry exists only while a [`Share`] refers to it.
#[derive(Default)]
pub(super) struct Tallies(RefCell<BTreeMap<(Subject, Stage), Weak<Tally>>>);

impl Tallies {
    pub(super) fn count(&self, subject: &Subject, stage: Stage) -> u64 {
        self.find(&(subject.clone(), stage)).map_or(0, |tally| tally.count.get())
    }

    pub(super) fn add(self: &Rc<Self>, subject: &Subject, stage: Stage, amount: u64) -> Share {
        let key = (subject.clone(), stage);
        let tally = self.find(&key).unwrap_or_else(|| {
            let tally = Rc::new(Tally { owner: Rc::clone(self), key: key.clone(), count: Cell::new(0) });
            self.0.borrow_mut().insert(key, Rc::downgrade(&tally));
            tally
        });
        tally.count.update(|count| count + amount);
        Share { tally, amount }
    }

    fn find(&self, key: &(Subject, Stage)) -> Option<Rc<Tally>> {
        self.0.borrow().get(key)?.upgrade()
    }
}

struct Tally {
    owner: Rc<Tallies>,
    key: (Subject, Stage),
    count: Cell<u64>,
}

impl Drop for Tally {
    fn drop(&mut self) {
        self.owner.0.borrow_mut().remove(&self.key);
    }
}

/// What one connection adds to a count, until it is dropped.
pub(crate) struct Share {
    tally: Rc<Tally>,
    amount: u64,
}

impl Share {
    pub(crate) fn set(&mut self, amount: u64) {
        self.tally.count.update(|count| count + amount - self.amount);
        self.amount = amount;
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.set(0);
    }
}
