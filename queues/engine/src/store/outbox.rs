//! Routes dead letters, due messages of delayed exchanges, and redriven messages.
//!
//! One step removes the entry, enqueues it in this store's targets, and logs a transfer for each other destination.

use std::collections::BTreeMap;
use std::task::{Poll, ready};

use queue_types::mqtt::is_mqtt;
use queue_types::{Catalog, Message, QueueId, Target, Value, death};
use smallvec::SmallVec;

use super::Store;
use super::context::{Context, Held};
use super::enqueue::Arrival;
use super::visit::Visit;
use crate::Notice;
use crate::clock::RETRY_MS;
use crate::mutant::{Mutant, planted};
use crate::state::backlog::Address;
use crate::state::entry::{Body, Entry, FifoId};
use crate::state::queue::{Change, Grace};
use crate::state::source::Source;
use crate::state::transfers::{Destination, Transfer, TransferChange};

/// How long messages that have waited for their exchange also wait for a binding, which can only be added afterwards.
const BINDING_GRACE_MS: u64 = 5 * 60_000;

pub(super) enum Route {
    /// Send the message, or this changed copy, to the targets. Without targets it is dropped.
    To(Vec<Target>, Option<Message>),
    /// Its exchange is missing, or its route is paused.
    NoExchange,
    /// Its exchange has no matching binding. It is dropped, unless it has waited for that exchange.
    Unbound,
    /// Its exchange is missing, and its queue keeps as many dead letters as its length limit allows. It is dropped.
    Excess,
    /// It has no target and must not be dropped.
    Keep,
}

impl Visit<'_> {
    pub(super) fn has_outgoing(&self) -> bool {
        self.queue.redrive.is_some()
            || self.queue.length(FifoId::OUTBOX) + self.queue.length(FifoId::UNROUTED) > 0
    }

    /// Whether the first unrouted entry is to be routed again. Each new table starts one pass over them.
    fn is_rerouting(&mut self) -> bool {
        let Some(fifo) = self.queue.fifo(FifoId::UNROUTED).filter(|fifo| !fifo.is_empty()) else {
            return false;
        };
        let (reroute, table, end) =
            (&self.queue.volatile.reroute, (self.cx.table, self.cx.rights), fifo.end_id());
        if fifo.head_id() < Some(reroute.end) {
            return true;
        }
        let (is_new_table, not_before) = (reroute.table != table, reroute.not_before);
        // A new table may have the binding, so it is tried before the grace ends.
        let starts = if is_new_table { self.is_due(not_before) } else { self.ends_grace() };
        if starts {
            self.queue.volatile.reroute.table = table;
            self.queue.volatile.reroute.end = end;
        }
        starts
    }

    /// Whether the unrouted entries have now waited long enough for a binding. The next pass drops them.
    fn ends_grace(&mut self) -> bool {
        let Grace::Until(end) = self.queue.volatile.reroute.grace else { return false };
        if !self.is_due(end) {
            return false;
        }
        self.queue.volatile.reroute.grace = Grace::Over;
        let info = self.queue.source.is_none().then(|| self.queue.volatile.info());
        let queue = info.map(|it| (it.vhost.clone(), it.name.clone()));
        self.cx.notify(Notice::Unbound { queue, messages: self.queue.length(FifoId::UNROUTED) });
        true
    }

    /// The FIFO whose first entry is routed next.
    fn next_outgoing(&mut self) -> Option<FifoId> {
        if self.is_rerouting() {
            return Some(FifoId::UNROUTED);
        }
        if self.queue.length(FifoId::OUTBOX) > 0 {
            return Some(FifoId::OUTBOX);
        }
        let redrive = self.queue.redrive.as_ref()?;
        let head = |end: u64| self.queue.fifo(FifoId::of(end))?.head_id().filter(|&head| head < end);
        let next =
            redrive.ends.iter().find_map(|&end| head(end)).filter(|_| redrive.left > 0 || redrive.is_whole);
        if next.is_none() {
            self.change(&Change::Redrive(None));
        }
        next.map(FifoId::of)
    }

    fn route(&self, entry: &Entry, message: &Message, catalog: &dyn Catalog) -> Route {
        if is_mqtt(self.id) {
            let (targets, copy) = self.cx.route_mqtt(self.id, message, catalog);
            return Route::To(targets, copy);
        }
        if let Some(Source::Feed(feed)) = self.queue.source.as_deref() {
            return feed.route(entry, message, &self.cx.wall, catalog);
        }
        let info = self.queue.volatile.info();
        if FifoId::of(entry.id).is_ready() {
            let origin = death::origin(message).and_then(|name| catalog.find(&info.vhost, name));
            return origin
                .map_or(Route::Keep, |origin| Route::To(vec![origin], Some(death::restored(message))));
        }
        let mut targets = Vec::new();
        let Some(reason) = entry.death else {
            let is_routed = catalog.route(&info.vhost, message, Some(&info.name), &mut targets);
            // Its exchange exists as long as this queue does, so only paused bindings match.
            if !is_routed
                && self.cx.rights > 0
                && self.queue.closed.is_none()
                && !self.queue.volatile.is_deleted
            {
                return Route::NoExchange;
            }
            // As in RabbitMQ's plugin, a negative header shows that the delay is over.
            let delay = message
                .properties()
                .header("x-delay")
                .and_then(|value| value.as_i64().or_else(|| value.as_str()?.parse().ok()));
            let negated =
                delay.filter(|&ms| ms > 0).map(|ms| i32::try_from(-ms).map_or(Value::I64(-ms), Value::I32));
            return Route::To(targets, negated.map(|value| message.with_header("x-delay", &value)));
        };
        let Some(to) = &info.settings.dead_letter else { return Route::To(targets, None) };
        let letter =
            death::dead_letter(message, &info.name, reason, to, self.cx.now.wall_ms.max(0).cast_unsigned());
        // The maker of a deleted queue's route is forgotten, and these letters may have been kept because it had lost its rights.
        let is_orphan =
            self.queue.volatile.is_deleted && FifoId::of(entry.id) == FifoId::UNROUTED && self.cx.rights > 0;
        let has_exchange =
            !is_orphan && catalog.route_dead_letter(self.id, &info.vhost, &letter, &mut targets);
        if self.queue.closed.is_none() && targets.is_empty() {
            return match (has_exchange, to.at_least_once) {
                (false, false) if FifoId::of(entry.id) == FifoId::OUTBOX && self.keeps_enough(entry) => {
                    Route::Excess
                }
                (false, _) => Route::NoExchange,
                (true, true) => Route::Keep,
                (true, false) => Route::Unbound,
            };
        }
        targets.retain(|target| match target {
            Target::Queue(queue) => {
                !catalog.queue(queue.id).is_some_and(|it| death::is_cycle(&letter, &it.name))
            }
            Target::Delayed(..) | Target::Topic(_) | Target::Subscribers(_) => true,
        });
        Route::To(targets, Some(letter))
    }

    /// Whether the unrouted entries and this one are over a length limit of the queue.
    fn keeps_enough(&self, entry: &Entry) -> bool {
        let (settings, kept) =
            (self.settings(), self.queue.fifo(FifoId::UNROUTED).map(|it| it.totals).unwrap_or_default());
        settings.max_length.is_some_and(|max| kept.count >= max)
            || settings.max_bytes.is_some_and(|max| kept.payload + u64::from(entry.payload) > max)
    }

    /// Report the first dropped dead letter, and then ever fewer.
    fn note_excess(&mut self) {
        let (info, dropped) = (self.queue.volatile.info(), self.queue.volatile.counters.dropped + 1);
        if dropped.is_power_of_two() && dropped.trailing_zeros().is_multiple_of(4) {
            let queue = (info.vhost.clone(), info.name.clone());
            self.cx.notify(Notice::ExcessDeadLetters { queue, dropped });
        }
    }

    fn remove_outgoing(&mut self, entry: Entry) {
        self.change(&Change::Remove(entry));
        if FifoId::of(entry.id).is_ready() {
            if entry.is_dead_letter {
                self.change(&Change::Redriven);
            }
            self.continue_later();
        }
    }

    /// Keep an entry that has no target: a dead letter among the unrouted ones, and a redriven one at the end of its queue.
    fn keep(&mut self, entry: Entry, route: &Route) {
        let (fifo, unrouted) = (FifoId::of(entry.id), self.queue.length(FifoId::UNROUTED));
        let reroute = &mut self.queue.volatile.reroute;
        reroute.grace = match (route, reroute.grace) {
            (Route::Unbound, Grace::NotBegun) => Grace::Until(self.cx.now.time + BINDING_GRACE_MS),
            (Route::Unbound, running) => running,
            (_, running) if fifo.is_ready() => running,
            _ => Grace::NotBegun,
        };
        if fifo == FifoId::UNROUTED {
            if matches!(route, Route::NoExchange) {
                reroute.end = 0;
                return;
            }
            reroute.not_before = self.cx.now.time + RETRY_MS + unrouted;
        } else if unrouted == 0 {
            reroute.table = (self.cx.table, self.cx.rights);
        }
        self.remove_outgoing(entry);
        self.push(if fifo.is_ready() { fifo } else { FifoId::UNROUTED }, entry);
    }
}

impl Store {
    pub(super) fn run_outbox(&mut self, id: QueueId, catalog: &dyn Catalog) {
        let limit = self.cx.work + self.cx.config.work_per_poll;
        while self.route_next(id, catalog) == Poll::Ready(true) {
            self.cx.end_step();
            if self.cx.work >= limit
                && let Some(mut visit) = self.visit(id, catalog)
            {
                return visit.continue_later();
            }
        }
    }

    /// Returns whether there may be more to do now.
    fn route_next(&mut self, id: QueueId, catalog: &dyn Catalog) -> Poll<bool> {
        let Some(mut visit) = self.visit(id, catalog) else { return Poll::Ready(false) };
        let Some(fifo) = visit.next_outgoing() else { return Poll::Ready(false) };
        let entry = ready!(visit.head(fifo));
        let message = ready!(visit.head_message(&entry));
        visit.cx.work += 2 + entry.bytes as usize / 1024;
        let (routed, copy) = match visit.route(&entry, &message, catalog) {
            Route::To(targets, copy) => (targets, copy),
            Route::Unbound
                if fifo != FifoId::UNROUTED || visit.queue.volatile.reroute.grace == Grace::Over =>
            {
                (Vec::new(), None)
            }
            Route::Excess => {
                visit.note_excess();
                (Vec::new(), None)
            }
            route => {
                visit.keep(entry, &route);
                return Poll::Ready(true);
            }
        };
        let targets = by_destination(&routed);
        targets.keys().for_each(|(to, _)| self.cx.ask_to_agree(to));
        let must_wait = targets.iter().any(|((to, _), queues)| self.holds_up_outbox(id, to, queues));
        let Some(mut visit) = self.visit(id, catalog) else { return Poll::Ready(false) };
        let cx = &mut *visit.cx;
        cx.work += routed.len() / 4;
        // On a full disk, copying continues only as fast as marks free the originals.
        let needs_space = cx.is_disk_full() && copy.is_some();
        if must_wait || (needs_space && cx.copied_bytes >= cx.config.checkpoint_bytes) {
            cx.stalled.insert(id);
            return Poll::Pending;
        }
        cx.copied_bytes += if needs_space { entry.body().stored() } else { 0 };
        visit.remove_outgoing(entry);
        visit.note_routed(&entry, &message, !routed.is_empty());
        let counters = &mut visit.queue.volatile.counters;
        counters.dropped += u64::from(routed.is_empty());
        counters.dead_lettered += u64::from(!routed.is_empty() && entry.death.is_some());
        if planted(Mutant::SplitsTransfer) {
            self.cx.log.close(self.cx.now);
        }

        let body = copy.is_none().then(|| entry.body());
        let mut arrival = Arrival { message: copy.as_ref().unwrap_or(&message), body, is_transfer: true };
        self.cx.retain_routed(id, &mut arrival);
        for target in routed {
            if let Target::Subscribers(gateway) = target {
                self.cx.hold(Held::ToSubscribers(gateway, (catalog.version(), arrival.message.clone())));
            }
        }
        for ((to, delay_ms), queues) in targets {
            if to == Destination::Store(self.cx.config.id) {
                self.publish(&queues, &mut arrival, delay_ms, catalog, &mut Vec::new());
            } else {
                let body = arrival.write(&mut self.cx.log);
                self.transfer_or_defer(id, to, body, Address { queues, delay_ms }, catalog);
            }
        }
        Poll::Ready(true)
    }
}

impl Context {
    pub(super) fn is_busy(&self, to: &Destination) -> bool {
        self.common.transfers.to.get(to).is_some_and(|it| it.transfers.len() >= self.config.transfers_max)
    }

    pub(super) fn add_transfer(
        &mut self,
        source: QueueId,
        to: Destination,
        body: Body,
        queues: SmallVec<[QueueId; 2]>,
        delay_ms: u64,
    ) {
        let logged_by = self.log.end_after_effect();
        let transfer = Transfer { source, body, queues, delay_ms, logged_by, was_refused: false };
        self.change_transfers(&TransferChange::Add(to, transfer));
    }
}

/// The target queues for each destination and delay.
fn by_destination(targets: &[Target]) -> BTreeMap<(Destination, u64), SmallVec<[QueueId; 2]>> {
    let mut groups = BTreeMap::<_, SmallVec<_>>::new();
    for target in targets {
        let (to, delay_ms, queue) = match target.clone() {
            Target::Queue(queue) => (Destination::Store(queue.store), 0, Some(queue.id)),
            Target::Delayed(queue, delay_ms) => (Destination::Store(queue.store), delay_ms, Some(queue.id)),
            Target::Topic(topic) => (Destination::Topic(topic), 0, None),
            Target::Subscribers(_) => continue,
        };
        groups.entry((to, delay_ms)).or_default().extend(queue);
    }
    groups
}
