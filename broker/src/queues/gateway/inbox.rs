//! What a gateway keeps for one client: its events, and the reasons why it must not publish.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use queue_types::{BlockReason, ConsumerId, GatewayId, StoreId};

use super::claims::Claimed;
use super::state::Token;
use super::{Confirm, Event};

/// What can hold back a publisher.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Obstacle {
    Store(StoreId),
    Topics,
    Subscribers(GatewayId),
    Replies,
}

#[derive(Default)]
pub(super) struct Inbox {
    events: VecDeque<Event>,
    waker: Option<Waker>,
    activity: Option<Box<Activity>>,
    /// Its MQTT session.
    pub(super) claimed: Option<Box<Claimed>>,
    is_blocked: bool,
    /// It takes no more deliveries.
    pub(super) is_closed: bool,
    /// It may only cancel and settle. Anything else could overtake a command that was lost.
    pub(super) is_lost: bool,
}

/// The part of an inbox that many MQTT clients never change. The first mutable access allocates it.
#[derive(Default)]
pub(super) struct Activity {
    obstacles: BTreeMap<Obstacle, Option<BlockReason>>,
    /// The number of pipes in which its publishes wait for credit, and how often that has fallen to zero.
    waiting_pipes: usize,
    ended_waits: u64,
    pub(super) consumers: BTreeSet<ConsumerId>,
    /// Its unanswered publishes to topics, and the flushes that wait for them.
    pub(super) topic_bytes: usize,
    pub(super) topic_barriers: Vec<Token>,
    /// Its direct replies since it last waited for a receiver.
    pub(super) reply_bytes: usize,
    /// The local store that has its exclusive queues, once it has declared one.
    pub(super) own_store: Option<StoreId>,
    /// Why it was lost, if its store cannot load.
    pub(super) outage: Option<Arc<str>>,
}

impl Deref for Inbox {
    type Target = Activity;

    fn deref(&self) -> &Activity {
        const NONE: &Activity = &Activity {
            obstacles: BTreeMap::new(),
            waiting_pipes: 0,
            ended_waits: 0,
            consumers: BTreeSet::new(),
            topic_bytes: 0,
            topic_barriers: Vec::new(),
            reply_bytes: 0,
            own_store: None,
            outage: None,
        };
        self.activity.as_deref().unwrap_or(NONE)
    }
}

impl DerefMut for Inbox {
    fn deref_mut(&mut self) -> &mut Activity {
        self.activity.get_or_insert_default()
    }
}

impl Inbox {
    pub(super) fn push(&mut self, event: Event) {
        self.events.push_back(event);
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    pub(super) fn confirm(&mut self, Confirm { channel, number }: Confirm, is_stored: bool) {
        if let Some(Event::Confirmed { channel: same, last, is_stored: alike, .. }) = self.events.back_mut()
            && (*same, *alike, *last + 1) == (channel, is_stored, number)
        {
            *last = number;
        } else {
            self.push(Event::Confirmed { channel, first: number, last: number, is_stored });
        }
    }

    pub(super) fn lose(&mut self) {
        if !std::mem::replace(&mut self.is_lost, true) {
            self.push(Event::Lost);
        }
    }

    pub(super) fn poll(&mut self, context: &Context<'_>) -> Poll<()> {
        if !self.events.is_empty() {
            return Poll::Ready(());
        }
        self.waker.get_or_insert_with(|| context.waker().clone()).clone_from(context.waker());
        Poll::Pending
    }

    pub(super) fn take(&mut self, into: &mut VecDeque<Event>) {
        if into.is_empty() {
            std::mem::swap(into, &mut self.events);
        } else {
            into.append(&mut self.events);
        }
    }

    pub(super) fn may_publish(&self) -> bool {
        self.obstacles.is_empty()
    }

    /// The wait of a lost client never ends, because its publishes may have been dropped.
    pub(super) fn credit_wait(&self) -> Option<u64> {
        (self.waiting_pipes > 0).then_some(self.ended_waits)
    }

    pub(super) fn begin_wait(&mut self) {
        self.waiting_pipes += 1;
    }

    pub(super) fn end_wait(&mut self) {
        if self.is_lost {
            return;
        }
        self.waiting_pipes -= 1;
        if self.waiting_pipes == 0 {
            self.ended_waits += 1;
            self.waker.take().into_iter().for_each(Waker::wake);
        }
    }

    pub(super) fn stall(&mut self, obstacle: Obstacle, reason: Option<BlockReason>) {
        self.obstacles.insert(obstacle, reason);
        self.report_block();
    }

    pub(super) fn release(&mut self, obstacle: Obstacle) {
        if self.obstacles.remove(&obstacle).is_some() {
            self.report_block();
            if self.may_publish() {
                // This frees the map's last node.
                self.obstacles.clear();
                self.push(Event::Writable);
            }
        }
    }

    fn report_block(&mut self) {
        let reason = self.obstacles.values().find_map(|reason| *reason);
        if self.is_blocked != reason.is_some() {
            self.is_blocked = reason.is_some();
            self.push(Event::Blocked(reason));
        }
    }
}
