//! A broker's copy of the table.

use queue_types::TableVersion;

use super::{Cursor, Push, Report, Term};
use crate::mutant::{Mutant, planted};
use crate::{Record, RoutingTable};

/// Applies what the latest leader sends. Messages may be lost, repeated or late; the version of the table never falls.
#[derive(Debug, Default)]
pub struct Follower {
    /// The latest term that this broker has heard of.
    term: Term,
    table: RoutingTable,
    /// A partial snapshot: its version, the number of its next part, and the table so far.
    loading: Option<(TableVersion, u64, RoutingTable)>,
}

impl Follower {
    /// The newest complete table.
    #[must_use]
    pub const fn table(&self) -> &RoutingTable {
        &self.table
    }

    fn follows(&mut self, term: Term) -> bool {
        self.term = self.term.max(term);
        self.term == term || planted(Mutant::FollowsOldLeader)
    }

    /// Report the next exclusive queues of this broker, which is `node`. `None` if the term is over.
    pub fn report(&mut self, term: Term, node: i32, after: Option<&Cursor>) -> Option<Report> {
        self.follows(term).then(|| Report::new(&self.table, node, after))
    }

    /// Take the table of a leader in the same process, which shares its memory. Returns false if the term is over.
    pub fn adopt(&mut self, term: Term, table: RoutingTable) -> bool {
        let follows = self.follows(term);
        if follows && table.version() > self.table.version() {
            (self.table, self.loading) = (table, None);
        }
        follows
    }

    /// Apply records. Returns false if the term is over or earlier records are missing.
    pub fn receive(&mut self, term: Term, push: Push) -> bool {
        if !self.follows(term) {
            return false;
        }
        match push {
            Push::Changes { after, records } => self.apply_changes(after, records),
            Push::Snapshot { version, part, records } => {
                if part == 0 {
                    self.loading = Some((version, 0, RoutingTable::default()));
                }
                let expected = self.loading.take_if(|loading| (loading.0, loading.1) == (version, part));
                let Some((.., mut table)) = expected else { return false };
                records.into_iter().for_each(|record| table.apply(record));
                if table.version() != version {
                    self.loading = Some((version, part + 1, table));
                    return true;
                }
                table.restart_at(version);
                self.adopt(term, table)
            }
        }
    }

    fn apply_changes(&mut self, mut position: TableVersion, records: Vec<Record>) -> bool {
        if position > self.table.version() {
            return false;
        }
        for record in records {
            let is_new = position == self.table.version();
            if let Record::Version(version) = record {
                position = version;
            }
            if is_new {
                self.table.apply(record);
            }
        }
        true
    }
}
