//! The state of a queue in a form that takes any effect, whatever is missing before it.

use std::collections::BTreeMap;

use queue_types::{PipeId, QueueId};
use roaring::RoaringTreemap;

use crate::state::entry::{Entry, FifoId};
use crate::state::feed::FeedChange;
use crate::state::fifo::Members;
use crate::state::queue::{Change, Queue};
use crate::state::source::{SourceChange, is_share};

#[derive(Debug, Default)]
pub(super) struct Remains {
    /// The number of gaps at its last snapshot, if it has had one.
    pub(super) saved_at: Option<u64>,
    /// All of a share-partition as long as it is exact. Of other queues, only the source, the timer counts and whether it is closed.
    pub(super) shell: Box<Queue>,
    /// The pages of its last snapshot, in order, and the ids that have left them since.
    pub(super) pages: Vec<(u64, Members)>,
    pub(super) left: RoaringTreemap,
    /// The entries after those pages.
    pub(super) tail: BTreeMap<u64, Entry>,
    /// Entries that have been delivered, with the pipe that holds them unless they were returned.
    pub(super) front: BTreeMap<u64, (Entry, Option<PipeId>)>,
}

impl Remains {
    pub(super) fn new(id: QueueId, shell: Box<Queue>, gaps: u64) -> Self {
        let mut this = Self { saved_at: Some(gaps), shell, ..Self::default() };
        if is_share(id) {
            return this;
        }
        for fifo in std::mem::take(&mut this.shell.fifos) {
            this.pages.extend(fifo.pages.iter().map(|page| (page.offset, page.members)));
            this.tail.extend(fifo.tail.into_iter().map(|entry| (entry.id, entry)));
            this.front.extend(fifo.returned.into_iter().map(|(id, entry)| (id, (entry, None))));
        }
        let open = std::mem::take(&mut this.shell.open);
        this.front.extend(open.into_iter().map(|(id, open)| (id, (open.entry, Some(open.pipe)))));
        this
    }

    pub(super) fn add(&mut self, entry: Entry) {
        self.note_id(entry.id);
        self.tail.insert(entry.id, entry);
    }

    /// A page at `offset` has taken over the entries of an older one, which may be swept.
    pub(super) fn replace_page(&mut self, offset: u64, entries: &[Entry]) {
        let is_replaced = |members: &Members| entries.iter().any(|entry| members.contains(entry.id));
        if let Some(page) = self.pages.iter_mut().rfind(|(_, members)| is_replaced(members)) {
            page.0 = offset;
        }
    }

    fn note_id(&mut self, id: u64) {
        self.shell.pushed = self.shell.pushed.max(FifoId(0).entry_id(id) + 1);
    }

    fn remove(&mut self, id: u64) {
        self.note_id(id);
        if self.tail.remove(&id).is_none() && self.front.remove(&id).is_none() {
            self.left.insert(id);
        }
    }

    fn put_in_front(&mut self, entry: Entry, holder: Option<PipeId>) {
        self.remove(entry.id);
        self.front.insert(entry.id, (entry, holder));
    }

    fn keep_only(&mut self, fifos: &[FifoId], keeps_held: bool) {
        let is_kept = |id: u64| fifos.contains(&FifoId::of(id));
        self.pages.retain(|(_, members)| is_kept(members.end() - 1));
        self.tail.retain(|id, _| is_kept(*id));
        self.front.retain(|id, (_, holder)| is_kept(*id) || (keeps_held && holder.is_some()));
    }

    pub(super) fn apply(&mut self, id: QueueId, change: &Change, is_exact: bool) {
        // A share-partition and a feed go back to their first unfinished offset before the gap.
        let is_for_shell = match change {
            _ if is_share(id) => is_exact,
            Change::Source(SourceChange::Feed(FeedChange::Cancel(_) | FeedChange::Targets(_))) => true,
            Change::Source(_) => is_exact,
            Change::Delay(_) | Change::Purge(_) | Change::Close(_) => true,
            Change::Due(_) => self.shell.delayed.count > 0,
            _ => false,
        };
        if is_for_shell && self.shell.apply(change).is_none() {
            self.saved_at = None;
        }
        match *change {
            _ if is_share(id) => {}
            Change::Enqueue(entry) => self.add(entry),
            Change::Take(entry, pipe, _) | Change::Pass(entry, (pipe, _)) => {
                self.put_in_front(entry, Some(pipe))
            }
            Change::Return(entry) => self.put_in_front(entry, None),
            Change::Remove(entry) => self.remove(entry.id),
            Change::Settle { pipe, first, last } if first <= last => {
                self.front.extract_if(first..=last, |_, (_, holder)| *holder == Some(pipe)).for_each(drop);
            }
            Change::Stage(id, stage) => {
                self.front.get_mut(&id).into_iter().for_each(|(entry, _)| entry.failures = stage as u32);
            }
            Change::Purge(_) => self.keep_only(&[FifoId::OUTBOX, FifoId::INBOX], true),
            Change::Close(_) => self.keep_only(&[FifoId::OUTBOX], false),
            _ => {}
        }
    }
}
