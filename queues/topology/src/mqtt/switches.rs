//! Remembers in which table version a client's subscriptions began or stopped to use its session's queue.
//!
//! A message above `QoS` 0 can reach a client both through that queue and as a live message. The table that routed it decides which copy
//! applies, and that table may be older than the client's subscriptions.

use std::collections::VecDeque;
use std::ops::RangeInclusive;

use queue_types::TableVersion;

use super::{FilterTree, Options};

/// The version of a switch that the leader has not answered yet.
const PENDING: TableVersion = TableVersion(u64::MAX);

/// A change of one subscription, and the first version that has it.
#[derive(Debug, Clone)]
struct Switch {
    before: Option<Options>,
    after: Option<Options>,
    version: TableVersion,
}

/// The recent switches of one client.
#[derive(Debug, Default)]
pub(super) struct Switches {
    /// Oldest first. Only the last of each filter can be pending.
    by_filter: FilterTree<VecDeque<Switch>>,
    pending: usize,
    newest: TableVersion,
    /// The client's deliveries from this index on arrived while a switch was pending.
    pub(super) undecided_from: usize,
    /// The number of the last message that was checked against the switches.
    pub(super) last_checked: u64,
}

/// Counts the subscriptions of one client that match a message above `QoS` 0.
pub(super) struct Matches {
    is_own_message: bool,
    live: isize,
    queued: isize,
}

/// Whether a subscription uses the session's queue, and if so, whether it leaves out the client's own messages.
pub(super) fn queue_use(options: Option<Options>) -> Option<bool> {
    options.filter(|it| it.qos > 0).map(|it| it.no_local)
}

impl Switches {
    pub(super) const fn is_pending(&self) -> bool {
        self.pending > 0
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_filter.is_empty()
    }

    pub(super) fn has_any_after(&self, table: TableVersion) -> bool {
        table < self.newest
    }

    pub(super) fn begin(&mut self, filter: &str, before: Option<Options>, after: Option<Options>) {
        let switches = self.by_filter.get_or_default(filter);
        if let Some(last) = switches.back_mut().filter(|it| it.version == PENDING) {
            last.after = after;
        } else {
            switches.reserve_exact(switches.is_empty().into());
            switches.push_back(Switch { before, after, version: PENDING });
            self.pending += 1;
        }
    }

    /// Note a change that is no switch, so that [`Self::rewind`] starts from the current options.
    pub(super) fn update(&mut self, filter: &str, options: Option<Options>) {
        if self.by_filter.get(filter).is_some()
            && let Some(last) = self.by_filter.get_or_default(filter).back_mut()
        {
            last.after = options;
        }
    }

    /// Give a filter's pending switch its version, if there is one and the table has it.
    pub(super) fn finish(
        &mut self,
        filter: &str,
        in_table: Option<Options>,
        versions: &RangeInclusive<TableVersion>,
    ) -> Option<()> {
        let last = self.by_filter.get(filter)?.back();
        last.filter(|it| it.version == PENDING && queue_use(it.after) == queue_use(in_table))?;
        // In doubt the queue is taken to have the message, because QoS 0 allows a loss but no duplicate.
        let version = *if queue_use(in_table).is_some() { versions.start() } else { versions.end() };
        self.by_filter.get_or_default(filter).back_mut()?.version = version;
        self.newest = self.newest.max(version);
        self.pending -= 1;
        Some(())
    }

    pub(super) fn forget_oldest(&mut self, filter: &str) {
        let switches = self.by_filter.get_or_default(filter);
        switches.pop_front();
        switches.shrink_to(2 * switches.len().next_power_of_two());
        if switches.is_empty() {
            self.by_filter.remove(filter);
        }
    }

    /// Turn the current matches of a topic into those that `table` had.
    pub(super) fn rewind(&self, matches: &mut Matches, topic: &[u8], table: TableVersion) {
        let undo = |switches: &VecDeque<Switch>| {
            let first = switches.get(switches.partition_point(|it| it.version <= table));
            if let Some((first, last)) = first.zip(switches.back()) {
                matches.add(last.after, -1);
                matches.add(first.before, 1);
            }
        };
        self.by_filter.visit(topic, |_| true, undo);
    }
}

impl Matches {
    pub(super) const fn new(is_own_message: bool) -> Self {
        Self { is_own_message, live: 0, queued: 0 }
    }

    pub(super) fn add(&mut self, options: Option<Options>, count: isize) {
        match options.filter(|it| !(it.no_local && self.is_own_message)) {
            Some(Options { qos: 0, .. }) => self.live += count,
            Some(_) => self.queued += count,
            None => {}
        }
    }

    pub(super) const fn is_live(&self) -> bool {
        self.live > 0 && self.queued == 0
    }
}
