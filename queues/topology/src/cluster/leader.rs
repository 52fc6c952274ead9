//! Orders changes and tracks which broker has which version.

use std::collections::{BTreeMap, VecDeque};

use queue_types::{GatewayId, TableVersion};

use super::{Member, Push};
use crate::decide::decide_for;
use crate::mutant::{Mutant, planted};
use crate::record::{Slice, encoded_len};
use crate::{Applied, Author, Capacity, Change, Error, Record, RoutingTable};

/// New changes wait while the unsettled records take this many bytes.
const UNSETTLED_BYTES_MAX: usize = 4 << 20;

/// The leader of one term. A version is first *decided*, then *committed* in the log, then *settled*: applied by all members.
#[derive(Debug)]
pub struct Leader {
    decided: RoutingTable,
    committed: RoutingTable,
    settled: TableVersion,
    /// The records of each version after `settled`, except for the first of the term.
    unsettled: VecDeque<(TableVersion, Vec<Record>)>,
    unsettled_bytes: usize,
    /// The version of each member, or `None` if it needs a snapshot.
    members: BTreeMap<Member, Option<TableVersion>>,
    /// The highest request number of each gateway.
    numbers: BTreeMap<GatewayId, u64>,
}

/// What became of a proposed change.
#[derive(Debug, PartialEq, Eq)]
pub enum Proposal {
    /// The result, which may be sent once the decided version is settled.
    Decided(Result<Applied, Error>),
    /// A part is decided. Propose it again for the rest.
    Partial,
    /// Too many changes are unsettled. Nothing has changed.
    Busy,
    /// The log refused the records. Nothing has changed.
    Unwritable,
}

/// What to send to a member.
#[derive(Debug)]
pub enum Next {
    /// The snapshot of this table.
    Snapshot(Box<RoutingTable>),
    /// Changes, which lead to this version.
    Changes(Push, TableVersion),
}

fn memory_of(records: &[Record]) -> usize {
    size_of_val(records) + encoded_len(&records)
}

impl Leader {
    /// Start with the result of [`super::recover`], and no members.
    #[must_use]
    pub fn new(table: RoutingTable) -> Self {
        Self {
            decided: table.clone(),
            committed: table,
            settled: TableVersion(0),
            unsettled: VecDeque::new(),
            unsettled_bytes: 0,
            members: BTreeMap::new(),
            numbers: BTreeMap::new(),
        }
    }

    /// The table with all changes, committed or not.
    #[must_use]
    pub const fn decided(&self) -> &RoutingTable {
        &self.decided
    }

    /// The decided table, if it waits for the log.
    #[must_use]
    pub fn uncommitted(&self) -> Option<&RoutingTable> {
        (self.decided.version() > self.committed.version()).then_some(&self.decided)
    }

    /// The newest table that brokers may see.
    #[must_use]
    pub const fn committed(&self) -> &RoutingTable {
        &self.committed
    }

    /// The version that every broker has or will have before it routes.
    #[must_use]
    pub const fn settled(&self) -> TableVersion {
        self.settled
    }

    /// Whether a request is newer than all others of its gateway. An older one may be an abandoned attempt, which must not undo a
    /// later change.
    pub fn admit(&mut self, gateway: GatewayId, number: u64) -> bool {
        let highest = self.numbers.entry(gateway).or_default();
        let is_newest = number > *highest;
        *highest = number.max(*highest);
        is_newest
    }

    /// Decide a change. If it has records for the log, `append` appends them as one batch and returns whether it did.
    pub fn propose(
        &mut self,
        change: &Change,
        capacity: Capacity,
        append: impl FnOnce(&[Record]) -> bool,
    ) -> Proposal {
        self.propose_for(change, None, capacity, append)
    }

    /// The same, and record the `author` as the maker of the change's routes.
    pub fn propose_for(
        &mut self,
        change: &Change,
        author: Option<&Author>,
        capacity: Capacity,
        append: impl FnOnce(&[Record]) -> bool,
    ) -> Proposal {
        if self.unsettled_bytes >= UNSETTLED_BYTES_MAX {
            return Proposal::Busy;
        }
        let decision = match decide_for(&self.decided, change, author, capacity) {
            Ok(decision) => decision,
            Err(error) => return Proposal::Decided(Err(error)),
        };
        if !decision.logged.is_empty() && !append(&decision.logged) {
            return Proposal::Unwritable;
        }
        if !decision.records.is_empty() {
            let needs_no_commit = decision.logged.is_empty() && self.uncommitted().is_none();
            self.decided = decision.table;
            self.unsettled_bytes += memory_of(&decision.records);
            self.unsettled.push_back((self.decided.version(), decision.records));
            if needs_no_commit || planted(Mutant::PushesUncommitted) {
                self.committed = self.decided.clone();
            }
        }
        decision.applied.map_or(Proposal::Partial, |applied| Proposal::Decided(Ok(applied)))
    }

    /// The log has committed everything that was appended when `table` was the decided table.
    pub fn commit(&mut self, table: RoutingTable) {
        if table.version() > self.committed.version() {
            self.committed = table;
        }
    }

    /// Replace the set of unfenced brokers.
    pub fn set_members(&mut self, members: &[Member]) {
        self.members =
            members.iter().map(|member| (*member, self.members.get(member).copied().flatten())).collect();
        self.numbers.retain(|gateway, _| members.iter().any(|member| member.node == gateway.node));
        self.settle();
    }

    /// The members that lack the committed table.
    pub fn behind(&self) -> impl Iterator<Item = Member> {
        self.members
            .iter()
            .filter(|(_, applied)| **applied < Some(self.committed.version()))
            .map(|(member, _)| *member)
    }

    /// What a member that is behind needs next.
    #[must_use]
    pub fn next(&self, member: Member) -> Next {
        let Some(after) = self.members.get(&member).copied().flatten().filter(|it| *it >= self.settled)
        else {
            return Next::Snapshot(Box::new(self.committed.clone()));
        };
        let (mut slice, mut end) = (Slice::default(), after);
        for (version, records) in self.unsettled.range(self.unsettled.partition_point(|it| it.0 <= after)..) {
            if slice.is_full() || *version > self.committed.version() {
                break;
            }
            records.iter().for_each(|record| slice.push(record.clone()));
            end = *version;
        }
        Next::Changes(Push::Changes { after, records: slice.records }, end)
    }

    /// A member has applied this version, or with `None` it has refused what it was sent.
    pub fn acknowledge(&mut self, member: Member, version: Option<TableVersion>) {
        self.members.entry(member).and_modify(|applied| *applied = version);
        self.settle();
    }

    fn settle(&mut self) {
        let applied = self.members.values().copied();
        let by_all = if planted(Mutant::SettlesAtFirstBroker) { applied.max() } else { applied.min() };
        self.settled = self.settled.max(by_all.flatten().unwrap_or_default());
        let count = self.unsettled.partition_point(|it| it.0 <= self.settled);
        self.unsettled_bytes -= self.unsettled.drain(..count).map(|it| memory_of(&it.1)).sum::<usize>();
    }
}
