//! Sends committed transfers to other stores and to topics, until they are confirmed.

use std::sync::Arc;

use queue_types::{
    Command, FromStore, GatewayId, PipeId, QueueId, QueueInfo, StoreId, TableVersion, ToStore,
};

use super::Store;
use super::context::Context;
use crate::clock::{NEVER, RETRY_MS};
use crate::log::Log;
use crate::loss_mutant;
use crate::mutant::{Mutant, planted};
use crate::state::Queues;
use crate::state::queue::Queue;
use crate::state::source::{FIRST_SHARE, Source};
use crate::state::transfers::{Destination, Outbound, Progress, Transfer, TransferChange};
use crate::{Output, TopicAppend, TopicResult};

/// The bytes in flight to one store. One message may exceed it.
const WINDOW_BYTES: u64 = 2 << 20;
/// The size of an append to a topic, unless it has a single message.
const APPEND_BYTES: u64 = 256 << 10;

impl Store {
    /// Handle another store's response to [`Output::to_stores`].
    pub fn receive_answer(&mut self, from: StoreId, event: FromStore) {
        let to = Destination::Store(from);
        self.cx.compare_numbers(from, &event);
        if let FromStore::Answered { through, .. } = event
            && self.cx.has_agreed(&to)
            && let Some(outbound) = self.cx.common.transfers.to.get(&to)
            && let Ok(count) = usize::try_from(through.saturating_sub(outbound.done))
            && (1..=outbound.transfers.len()).contains(&count)
        {
            self.cx.finish_transfers(to, count);
        }
    }

    /// Frames to this store may have been lost, so send them again now.
    pub fn link_reset(&mut self, to: StoreId) {
        self.cx.ask_again(to);
        if let Some(outbound) = self.cx.common.transfers.to.get_mut(&Destination::Store(to)) {
            outbound.progress = Progress::default();
        }
    }

    /// Handle the result of a [`TopicAppend`].
    pub fn topic_done(&mut self, topic: &str, result: TopicResult) {
        let to = Destination::Topic(topic.into());
        let Some(outbound) = self.cx.common.transfers.to.get_mut(&to).filter(|it| it.progress.sent > 0)
        else {
            return;
        };
        let count = std::mem::take(&mut outbound.progress).sent;
        match result {
            TopicResult::Gone if is_awaited(topic, outbound, &self.queues) => outbound.progress.failures = 1,
            TopicResult::Failed => outbound.progress.failures = 1,
            TopicResult::Prepared { producer } => {
                self.cx.prepare_append(&to, &TransferChange::Producer(to.clone(), producer))
            }
            TopicResult::Appended { producer, refused } => {
                self.cx.change_transfers(&TransferChange::Producer(to.clone(), producer));
                for index in refused.into_iter().filter(|&index| index < count) {
                    self.handle_refusal(&to, index);
                }
                self.cx.finish_transfers(to.clone(), count);
                if let Some(outbound) = self.cx.common.transfers.to.get_mut(&to)
                    && !outbound.transfers.is_empty()
                    && outbound.transfers.iter().all(|it| it.was_refused)
                {
                    outbound.progress.failures = 1;
                }
            }
            TopicResult::Gone => {
                self.cx.change_transfers(&TransferChange::Producer(to.clone(), Vec::new()));
                self.drop_transfers(to, count);
            }
        }
    }

    /// Add a refused transfer again after the others, or count it as dropped.
    fn handle_refusal(&mut self, to: &Destination, index: usize) {
        let transfer = &self.cx.common.transfers.to[to].transfers[index];
        let Some(source) = self.queues.get_mut(&transfer.source) else { return };
        let must_keep =
            |info: &QueueInfo| info.settings.dead_letter.as_ref().is_some_and(|it| it.at_least_once);
        // A new leader may not have looked up the definition yet.
        if source.source.is_some()
            || (source.closed.is_none() && source.volatile.info.as_ref().is_none_or(must_keep))
        {
            let again = Transfer { was_refused: true, ..transfer.clone() };
            self.cx.change_transfers(&TransferChange::Add(to.clone(), again));
        } else {
            source.volatile.counters.dropped += 1;
        }
    }

    pub(super) fn drop_transfers_to(&mut self, is_gone: &dyn Fn(GatewayId) -> bool) {
        let all = self.cx.common.transfers.to.iter();
        let gone =
            all.filter(|(to, _)| matches!(to, Destination::Store(StoreId::Local(shard)) if is_gone(*shard)));
        for (to, count) in gone.map(|(to, it)| (to.clone(), it.transfers.len())).collect::<Vec<_>>() {
            self.drop_transfers(to, count);
        }
    }

    fn drop_transfers(&mut self, to: Destination, count: usize) {
        for transfer in self.cx.common.transfers.to[&to].transfers.iter().take(count) {
            if let Some(source) = self.queues.get_mut(&transfer.source) {
                source.volatile.counters.dropped += 1;
            }
        }
        self.cx.finish_transfers(to, count);
    }
}

/// Whether a feed has transfers for a missing topic, or a share-partition names it. A reset gives the latter a new queue.
fn is_awaited(topic: &str, outbound: &Outbound, queues: &Queues) -> bool {
    let names_it = |queue: &Queue| matches!(queue.source.as_deref(), Some(Source::Share(it)) if it.settings.dead_letter_topic.as_deref() == Some(topic));
    outbound.transfers.iter().any(|it| queues.get(&it.source).is_some_and(|queue| queue.source.is_some()))
        || queues.range(QueueId(FIRST_SHARE)..).any(|(_, queue)| names_it(queue))
}

impl Context {
    fn finish_transfers(&mut self, to: Destination, count: usize) {
        self.change_transfers(&TransferChange::Done(to, count));
        self.release_stalled();
    }

    /// Log a change that must be committed before the next append to a topic.
    fn prepare_append(&mut self, to: &Destination, change: &TransferChange) {
        self.change_transfers(change);
        if let Some(outbound) = self.common.transfers.to.get_mut(to) {
            outbound.progress.logged_by = self.log.end();
        }
    }

    pub(super) fn send_transfers(&mut self, out: &mut Output) {
        let waiting = self.common.transfers.to.keys().filter(|to| !self.has_agreed(to));
        let (waiting, mut unsealed) = (Vec::from_iter(waiting.cloned()), Vec::new());
        waiting.iter().for_each(|to| self.ask_to_agree(to));
        self.run_agreements(out);
        for (to, outbound) in self.common.transfers.to.iter_mut().filter(|(_, it)| !it.transfers.is_empty()) {
            match to {
                Destination::Store(_) if waiting.contains(to) => continue,
                Destination::Store(store) => {
                    out.to_stores.extend(
                        outbound
                            .next_frame(&mut self.log, self.table, self.now.time)
                            .map(|frame| (*store, frame)),
                    );
                }
                Destination::Topic(_) if outbound.sealed.is_none() => {
                    unsealed.push((to.clone(), outbound.append_count()))
                }
                Destination::Topic(topic) => {
                    out.to_topics.extend(outbound.next_append(topic, &mut self.log, self.now.time))
                }
            }
            self.wake_at = self.wake_at.min(outbound.progress.retry_at.unwrap_or(NEVER));
        }
        for (to, count) in unsealed {
            self.renew_producer(&to);
            self.prepare_append(&to, &TransferChange::Seal(to.clone(), count));
        }
    }

    /// Give up the producer id of an earlier leader. If the log has lost appends, the topic would take new ones for their repeats.
    fn renew_producer(&mut self, to: &Destination) {
        if loss_mutant::planted(loss_mutant::Mutant::ReusesProducerId) {
            return;
        }
        let Some(outbound) = self.common.transfers.to.get_mut(to) else { return };
        if !std::mem::replace(&mut outbound.has_own_producer, true) && !outbound.producer.is_empty() {
            self.change_transfers(&TransferChange::Producer(to.clone(), Vec::new()));
        }
    }
}

impl Outbound {
    fn next_frame(&mut self, log: &mut Log, mut table: TableVersion, now: u64) -> Option<ToStore> {
        let progress = &mut self.progress;
        if progress.retry_at.is_some_and(|at| at <= now) {
            *progress = Progress { failures: (progress.failures + 1).min(3), ..Progress::default() };
        }
        let first = self.done + progress.sent as u64 + 1;
        let mut commands = Vec::new();
        while progress.sent_bytes < WINDOW_BYTES
            && let Some(transfer) = self.transfers.get(progress.sent)
            && (transfer.logged_by <= log.committed || planted(Mutant::TransfersBeforeCommit))
        {
            let Some(message) = log.message(transfer.body, None) else {
                log.cache.read_ahead(self.transfers.range(progress.sent..).take(256).map(|it| it.body));
                break;
            };
            // An earlier leader may have routed it by a newer table. The receiver must not take its queues for deleted.
            let recorded = transfer.queues.iter().filter(|id| id.0 < QueueId::INTERNAL);
            table = recorded.map(|id| TableVersion(id.0 + 1)).fold(table, Ord::max);
            commands.push(Command::Publish {
                queues: transfer.queues.clone(),
                message,
                delay_ms: transfer.delay_ms,
            });
            progress.sent += 1;
            progress.sent_bytes += transfer.body.stored();
        }
        if progress.sent > 0 {
            progress.retry_at.get_or_insert(now + (RETRY_MS << progress.failures));
        }
        let seen = if planted(Mutant::SeesUnansweredTransfers) { first - 1 } else { self.done };
        (!commands.is_empty()).then_some(ToStore::Commands { pipe: PipeId(0), first, seen, table, commands })
    }

    /// How many transfers fit into the next append.
    fn append_count(&self) -> usize {
        let sums = self.transfers.iter().scan(0, |sum, transfer| {
            *sum += transfer.body.stored();
            Some(*sum)
        });
        sums.take_while(|&sum| sum <= APPEND_BYTES).count().max(1)
    }

    fn next_append(&mut self, topic: &Arc<str>, log: &mut Log, now: u64) -> Option<TopicAppend> {
        let count = self.sealed?;
        let progress = &mut self.progress;
        if std::mem::take(&mut progress.failures) > 0 {
            progress.retry_at = Some(now + RETRY_MS);
        }
        progress.retry_at.take_if(|at| *at <= now);
        let is_committed = progress.logged_by <= log.committed || planted(Mutant::AppendsBeforeCommit);
        if progress.sent > 0 || progress.retry_at.is_some() || !is_committed {
            return None;
        }
        let missing = self.transfers.iter().take(count).skip(progress.collected.len()).map(|it| it.body);
        log.cache.read_ahead(missing.clone());
        for body in missing {
            progress.collected.push(log.message(body, None)?);
        }
        let messages = std::mem::take(&mut progress.collected);
        progress.sent = messages.len();
        Some(TopicAppend { topic: topic.clone(), producer: self.producer.clone(), messages })
    }
}
