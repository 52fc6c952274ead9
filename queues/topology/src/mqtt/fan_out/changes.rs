//! Gives a client one copy of each message while its subscriptions move between live messages and its session's queue.

use std::collections::VecDeque;
use std::mem;
use std::ops::RangeInclusive;
use std::rc::Rc;

use queue_types::TableVersion;

use super::{DELIVERY_BYTES, FanOut, Held, Listener, Mailbox, Subscriber};
use crate::Name;
use crate::mqtt::Options;
use crate::mqtt::switches::{Matches, Switches, queue_use};
use crate::mutant::{Mutant, planted};

/// A gateway forgets its oldest switches above this size. Each is charged for its filter and a fixed amount.
const SWITCHES_BYTES_MAX: usize = 4 << 20;
const SWITCH_BYTES: usize = 256;

impl FanOut {
    /// As [`Self::set`], for a change that is on its way to the table. [`Self::finish_change`] must follow if the subscription was or is
    /// above `QoS` 0, and the client's messages may wait until then.
    pub fn begin_change(&mut self, subscriber: &Rc<Subscriber>, filter: &str, options: Option<Options>) {
        let previous = self.replace(subscriber, filter, options, !planted(Mutant::EndsLiveMessagesEarly));
        let mailbox = &mut *subscriber.mailbox.borrow_mut();
        let may_use_both_paths = previous.is_some() || mailbox.has_used_qos_0 || mailbox.switches.is_some();
        if may_use_both_paths && queue_use(previous) != queue_use(options) {
            let switches = mailbox.switches.get_or_insert_default();
            if !switches.is_pending() {
                switches.undecided_from = mailbox.deliveries.len();
            }
            switches.begin(filter, previous, options);
        } else if let Some(switches) = &mut mailbox.switches {
            switches.update(filter, options);
        }
    }

    /// The session's subscription has been `in_table` since one of these `versions`. If the table skipped the change, it stays pending
    /// until it is undone.
    pub fn finish_change(
        &mut self,
        subscriber: &Rc<Subscriber>,
        filter: &Name,
        in_table: Option<Options>,
        versions: &RangeInclusive<TableVersion>,
    ) {
        let mut mailbox = subscriber.mailbox.borrow_mut();
        if mailbox.switches.as_mut().and_then(|it| it.finish(filter, in_table, versions)).is_none() {
            return;
        }
        mailbox.decide(|switches, held| self.was_live(subscriber, switches, held));
        drop(mailbox);
        let options = self.filters.get(filter).and_then(|it| it.of(subscriber)).map(|it| it.options);
        self.set(subscriber, filter, options);
        self.remember_switch(subscriber, filter);
    }

    fn remember_switch(&mut self, subscriber: &Rc<Subscriber>, filter: &Name) {
        self.switches.push_back((Rc::downgrade(subscriber), filter.clone()));
        self.switches_bytes += SWITCH_BYTES + filter.len();
        while self.switches_bytes > SWITCHES_BYTES_MAX
            && let Some((subscriber, filter)) = self.switches.pop_front()
        {
            self.switches_bytes -= SWITCH_BYTES + filter.len();
            if let Some(subscriber) = subscriber.upgrade() {
                subscriber.mailbox.borrow_mut().forget_switch(&filter);
            }
        }
    }

    /// Whether the table that routed a message gave it to the client at `QoS` 0.
    fn was_live(&self, subscriber: &Subscriber, switches: &Switches, held: &Held) -> bool {
        let Some((envelope, _)) = held.message.mqtt().filter(|it| it.0.qos > 0) else { return true };
        let mut matches = Matches::new(envelope.publisher == subscriber.publisher);
        self.visit_matches(subscriber, envelope.topic, envelope.publisher, |options| {
            matches.add(Some(options), 1)
        });
        if !planted(Mutant::IgnoresRoutingVersion) {
            switches.rewind(&mut matches, envelope.topic, held.table);
        }
        matches.is_live()
    }

    /// Mark the current message, which is above `QoS` 0, as seen by a client that gets it through its session's queue.
    pub(super) fn skip_if_queued(&self, Listener { subscriber, options, .. }: &Listener, held: &Held) {
        let mut mailbox = subscriber.mailbox.borrow_mut();
        let is_skipped = match &mut mailbox.switches {
            Some(switches) if switches.is_pending() => false,
            Some(switches) if switches.has_any_after(held.table) => {
                mem::replace(&mut switches.last_checked, self.messages) != self.messages
                    && !self.was_live(subscriber, switches, held)
            }
            _ => options.qos > 0,
        };
        if is_skipped {
            mailbox.last_seen = self.messages;
        }
    }
}

impl Mailbox {
    pub(super) fn is_switching(&self) -> bool {
        self.switches.as_ref().is_some_and(|it| it.is_pending())
    }

    /// Once no switch is pending, keep only the live ones of the messages that arrived meanwhile.
    fn decide(&mut self, is_live: impl Fn(&Switches, &Held) -> bool) {
        let Some(switches) = self.switches.as_ref().filter(|it| !it.is_pending()) else { return };
        let mut undecided = self.deliveries.split_off(switches.undecided_from);
        while let Some(held) = undecided.front().map(|it| Rc::clone(&it.held)) {
            let copies = std::iter::from_fn(|| undecided.pop_front_if(|it| Rc::ptr_eq(&it.held, &held)));
            if is_live(switches, &held) {
                self.deliveries.extend(copies);
            } else {
                self.bytes -= held.bytes() + copies.count() * DELIVERY_BYTES;
            }
        }
        if self.deliveries.is_empty() {
            self.deliveries = VecDeque::new();
        } else if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    fn forget_switch(&mut self, filter: &str) {
        self.switches.iter_mut().for_each(|it| it.forget_oldest(filter));
        self.switches.take_if(|it| it.is_empty());
    }
}
