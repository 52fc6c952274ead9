//! Sets messages aside while their destination is busy, so that their outbox continues with other destinations.

use std::task::{Poll, ready};

use queue_types::{Catalog, FeedTarget, QueueId};

use super::Store;
use super::context::Context;
use super::visit::Visit;
use crate::log::format;
use crate::mutant::{Mutant, planted};
use crate::state::backlog::{Address, Backlog, BacklogKey};
use crate::state::entry::{Body, Entry, FifoId};
use crate::state::queue::{Change, Queue};
use crate::state::source::{Source, SourceChange, SourceKey};
use crate::state::transfers::{Destination, TransferChange};

/// The limit on each backlog of a feed, which would otherwise copy its whole topic. Other queues hold their messages anyway.
const FEED_BYTES_MAX: u64 = 256 << 20;
/// The `priority` of an entry that refers to an address.
const ADDRESS: u8 = 1;

fn key_of(source: QueueId, to: &Destination) -> SourceKey {
    SourceKey::Backlog(BacklogKey { source, to: to.clone() })
}

impl Context {
    fn takes_transfer(&self, to: &Destination, queues: &[QueueId]) -> bool {
        self.has_agreed(to) && !self.is_busy(to) && !self.delays_broadcast(to, queues)
    }
}

impl Store {
    fn backlog_of(&self, source: QueueId, to: &Destination) -> Option<&Queue> {
        // Backlogs sort last, and there are usually none.
        let (SourceKey::Backlog(_), _) = self.sources.ids.last_key_value()? else { return None };
        Some(self.queues.get(self.sources.ids.get(&key_of(source, to))?)?)
    }

    /// Whether a message for these queues has to stay in its outbox.
    pub(super) fn holds_up_outbox(&self, source: QueueId, to: &Destination, queues: &[QueueId]) -> bool {
        let backlog = self.backlog_of(source, to);
        if backlog.is_none() && self.cx.takes_transfer(to, queues) {
            return false;
        }
        if *to == Destination::Store(self.cx.config.id) || self.cx.is_disk_full() {
            return true;
        }
        let Some(Source::Feed(feed)) = self.queues[&source].source.as_deref() else { return false };
        // With one destination, no record could pass. Those in the outbox can still be cancelled.
        matches!(feed.targets[..], [FeedTarget::Topic(_) | FeedTarget::Queue(_)])
            || backlog
                .and_then(|it| it.fifo(FifoId::OUTBOX))
                .is_some_and(|it| it.totals.stored >= FEED_BYTES_MAX)
    }

    /// Log a transfer, or add the message to the backlog for its destination.
    pub(super) fn transfer_or_defer(
        &mut self,
        source: QueueId,
        to: Destination,
        body: Body,
        address: Address,
        catalog: &dyn Catalog,
    ) {
        let is_first = self.backlog_of(source, &to).is_none();
        if (is_first || planted(Mutant::OvertakesBacklog)) && self.cx.takes_transfer(&to, &address.queues) {
            return self.cx.add_transfer(source, to, body, address.queues, address.delay_ms);
        }
        let key = key_of(source, &to);
        if is_first {
            self.create_source(&key, 0);
        }
        self.cx.change_transfers(&TransferChange::Defer(source));
        self.use_source(&key, catalog).expect("a backlog is never closed").defer(body, address);
    }

    /// Drop a backlog that has become empty. Its outbox may have waited for that.
    pub(super) fn end_backlog(&mut self, key: BacklogKey) {
        self.cx.runnable.push_back(key.source);
        self.drop_source(&SourceKey::Backlog(key));
    }
}

impl Visit<'_> {
    fn backlog(&mut self) -> &mut Backlog {
        let Some(Source::Backlog(backlog)) = self.queue.source.as_deref_mut() else {
            unreachable!("the key of a backlog leads to a backlog")
        };
        backlog
    }

    fn defer(&mut self, body: Body, address: Address) {
        if self.backlog().last.as_ref() != Some(&address) {
            let page = format::encode(std::slice::from_ref(&address));
            let bytes = u32::try_from(page.len()).unwrap_or(u32::MAX);
            let offset = self.cx.log.add_record(page);
            self.push(FifoId::OUTBOX, Entry { offset, bytes, priority: ADDRESS, ..Entry::default() });
            self.backlog().last = Some(address);
        }
        self.push(FifoId::OUTBOX, Entry { offset: body.offset, bytes: body.bytes, ..Entry::default() });
    }

    /// Turn entries into transfers. Returns the backlog's key once it is empty.
    pub(super) fn run_backlog(&mut self) -> Poll<BacklogKey> {
        let (key, limit) = (self.backlog().key.clone(), self.cx.work + self.cx.config.work_per_queue());
        while self.queue.length(FifoId::OUTBOX) > 0 {
            if self.cx.work >= limit {
                self.continue_later();
                return Poll::Pending;
            }
            let entry = ready!(self.head(FifoId::OUTBOX));
            ready!(if entry.priority == ADDRESS {
                self.read_address(&entry)
            } else {
                self.send(&key, &entry)
            });
            self.change(&Change::Remove(entry));
        }
        Poll::Ready(key)
    }

    fn read_address(&mut self, entry: &Entry) -> Poll<()> {
        let address = self.cx.log.page(entry.offset, Some(self.id)).and_then(|mut page| page.pop());
        self.queue.fifo_mut(FifoId::OUTBOX).read_ahead(&mut self.cx.log, address.is_none());
        let Some(address) = address else { return Poll::Pending };
        self.change(&Change::Source(SourceChange::Address(address)));
        Poll::Ready(())
    }

    fn send(&mut self, key: &BacklogKey, entry: &Entry) -> Poll<()> {
        let Address { queues, delay_ms } = self.backlog().first.clone();
        self.cx.work += queues.len() / 4;
        if !self.cx.takes_transfer(&key.to, &queues) {
            self.cx.ask_to_agree(&key.to);
            self.cx.stalled.insert(self.id);
            return Poll::Pending;
        }
        self.cx.add_transfer(key.source, key.to.clone(), entry.body(), queues, delay_ms);
        self.cx.change_transfers(&TransferChange::Resume(key.source));
        Poll::Ready(())
    }
}
