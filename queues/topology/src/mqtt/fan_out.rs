//! The subscriptions of one gateway's connected clients, and the `QoS` 0 messages that wait for them.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::rc::{Rc, Weak};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use queue_types::{Message, TableVersion};
use smallvec::SmallVec;

use super::switches::Switches;
use super::{FilterTree, Options};
use crate::Name;

mod changes;

/// What may wait for one client while the gateway is within its budget, and above it.
const BURST_BYTES_MAX: usize = 8 << 20;
const WAITING_BYTES_MAX: usize = 256 << 10;
/// As in Mosquitto, this many messages may wait whatever their size, up to twice the budget.
const BURST_MESSAGES_MAX: usize = 1000;

/// The memory of a waiting message besides its bytes, and of its place in one client's queue.
const MESSAGE_BYTES: usize = 64;
const DELIVERY_BYTES: usize = 2 * size_of::<Delivery>();

/// A smaller message is copied once, so that it does not keep its publisher's whole buffer alive.
const LARGE_MESSAGE_BYTES: usize = 16 << 10;

/// The combined options of a client's subscriptions that match a message.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Grant {
    /// The highest of their `QoS` levels.
    pub qos: u8,
    /// Whether any of them keeps the retain flag.
    pub retain_as_published: bool,
    /// Their Subscription Identifiers.
    pub ids: SmallVec<[u32; 2]>,
}

/// A connected client.
#[derive(Debug)]
pub struct Subscriber {
    id: u64,
    publisher: u64,
    mailbox: RefCell<Mailbox>,
}

#[derive(Debug, Default)]
struct Mailbox {
    /// A message has one delivery for each subscription that it matches.
    deliveries: VecDeque<Delivery>,
    bytes: usize,
    /// The number of the last message that was added, dropped, or left to the session's queue.
    last_seen: u64,
    /// Messages were waiting at the last [`FanOut::evict`], and none has been taken since.
    is_stuck: bool,
    has_used_qos_0: bool,
    switches: Option<Box<Switches>>,
    waker: Option<Waker>,
}

#[derive(Debug)]
struct Delivery {
    held: Rc<Held>,
    options: Options,
}

/// A message that all its deliveries share. Both are counted in `memory` until they are dropped.
#[derive(Debug)]
struct Held {
    message: Message,
    /// The table that routed it.
    table: TableVersion,
    memory: Rc<Cell<usize>>,
}

#[derive(Debug, Clone)]
struct Listener {
    subscriber: Rc<Subscriber>,
    options: Options,
    /// It is at `QoS` 0, or the table may still have it there.
    is_at_qos_0: bool,
}

/// The clients with one filter. Most filters have one, which needs no map.
#[derive(Debug, Clone, Default)]
struct Listeners {
    first: Option<Listener>,
    others: BTreeMap<u64, Listener>,
    at_qos_0: usize,
}

/// Passes messages to the connected clients of a gateway.
#[derive(Debug, Default)]
pub struct FanOut {
    filters: FilterTree<Listeners>,
    budget_bytes: usize,
    memory: Rc<Cell<usize>>,
    messages: u64,
    dropped: u64,
    /// The finished switches, oldest first.
    switches: VecDeque<(Weak<Subscriber>, Name)>,
    switches_bytes: usize,
}

impl FanOut {
    /// Above `budget_bytes` of waiting messages, each client may have fewer. At three times as much, all new ones are dropped.
    #[must_use]
    pub fn new(budget_bytes: usize) -> Self {
        Self { budget_bytes, ..Self::default() }
    }

    /// How many messages were dropped, counted once for each client.
    #[must_use]
    pub const fn dropped(&self) -> u64 {
        self.dropped
    }

    /// The memory of the waiting messages.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.memory.get()
    }

    /// Add or replace a subscription, or remove it if there are no `options`. The session's subscriptions in the table stay as they are.
    pub fn set(&mut self, subscriber: &Rc<Subscriber>, filter: &str, options: Option<Options>) {
        self.replace(subscriber, filter, options, false);
    }

    /// Returns the previous options.
    fn replace(
        &mut self,
        subscriber: &Rc<Subscriber>,
        filter: &str,
        options: Option<Options>,
        keeps_qos_0: bool,
    ) -> Option<Options> {
        let (listeners, id) = (self.filters.get_or_default(filter), subscriber.id);
        let previous =
            listeners.first.take_if(|it| it.subscriber.id == id).or_else(|| listeners.others.remove(&id));
        let was_at_qos_0 = previous.as_ref().is_some_and(|it| it.is_at_qos_0);
        listeners.at_qos_0 -= usize::from(was_at_qos_0);
        if let Some(options) = options {
            let is_at_qos_0 = options.qos == 0 || (keeps_qos_0 && was_at_qos_0);
            listeners.at_qos_0 += usize::from(is_at_qos_0);
            subscriber.mailbox.borrow_mut().has_used_qos_0 |= is_at_qos_0;
            let displaced =
                listeners.first.replace(Listener { subscriber: Rc::clone(subscriber), options, is_at_qos_0 });
            listeners.others.extend(displaced.map(|it| (it.subscriber.id, it)));
        } else if listeners.first.is_none() && listeners.others.is_empty() {
            self.filters.remove(filter);
        }
        previous.map(|it| it.options)
    }

    /// The options for [`super::SubscriptionKey::of_gateway`], if any client has this filter.
    #[must_use]
    pub fn interest(&self, filter: &str) -> Option<Options> {
        self.filters.get(filter).map(|it| Options { qos: (it.at_qos_0 == 0).into(), ..Options::default() })
    }

    /// How a client gets a message from its session's queue. `None` if no subscription matches any more.
    #[must_use]
    pub fn grant(&self, subscriber: &Subscriber, topic: &[u8], publisher: u64) -> Option<Grant> {
        let mut grant = None::<Grant>;
        self.visit_matches(subscriber, topic, publisher, |options| {
            grant.get_or_insert_default().add(options)
        });
        grant
    }

    fn visit_matches(
        &self,
        subscriber: &Subscriber,
        topic: &[u8],
        publisher: u64,
        mut visit: impl FnMut(Options),
    ) {
        let visit_own = |listeners: &Listeners| {
            if let Some(listener) = listeners.of(subscriber).filter(|it| it.accepts(publisher)) {
                visit(listener.options);
            }
        };
        self.filters.visit(topic, |_| true, visit_own);
    }

    /// Give a message of any form, which `table` routed, to the clients that get it at `QoS` 0. Returns the work, in units of about one
    /// delivery.
    pub fn deliver(&mut self, table: TableVersion, message: &Message) -> usize {
        let message = message.to_mqtt();
        let Some((envelope, _)) = message.mqtt() else { return 1 };
        let (work, mut matched) = (Cell::new(0), SmallVec::<[&Listeners; 4]>::new());
        let spend = |steps| {
            work.update(|work| work + steps);
            true
        };
        self.filters.visit(envelope.topic, spend, |listeners| matched.push(listeners));
        let listeners = || {
            let all = matched.iter().flat_map(|it| it.first.iter().chain(it.others.values()));
            all.filter(|listener| listener.accepts(envelope.publisher))
        };
        self.messages += 1;
        let (number, bytes_max, held) = (self.messages, self.waiting_bytes_max(), self.hold(table, &message));
        let count_max = if self.memory.get() < 2 * self.budget_bytes { BURST_MESSAGES_MAX } else { 0 };
        if envelope.qos > 0 {
            listeners().for_each(|listener| self.skip_if_queued(listener, &held));
        }
        listeners().for_each(|Listener { subscriber, options, .. }| {
            let mut mailbox = subscriber.mailbox.borrow_mut();
            if mem::replace(&mut mailbox.last_seen, number) == number {
                if mailbox.deliveries.back().is_some_and(|last| Rc::ptr_eq(&last.held, &held)) {
                    mailbox.push(&held, *options);
                }
            } else if mailbox.bytes < bytes_max || mailbox.deliveries.len() < count_max {
                mailbox.bytes += held.bytes();
                mailbox.push(&held, *options);
            } else {
                self.dropped += 1;
            }
        });
        work.get() + matched.iter().map(|it| 1 + it.others.len()).sum::<usize>()
    }

    /// While the budget is exceeded, drop the messages of clients that have taken none since the last call.
    pub fn evict<'a>(&mut self, subscribers: impl Iterator<Item = &'a Subscriber>) {
        for subscriber in subscribers.take_while(|_| self.memory.get() >= self.budget_bytes) {
            let mut mailbox = subscriber.mailbox.borrow_mut();
            if mailbox.is_stuck {
                self.dropped += std::iter::from_fn(|| mailbox.pop()).count() as u64;
                mailbox.switches.iter_mut().for_each(|it| it.undecided_from = 0);
            }
            mailbox.is_stuck = !mailbox.deliveries.is_empty();
        }
    }

    fn waiting_bytes_max(&self) -> usize {
        match self.memory.get() {
            bytes if bytes < self.budget_bytes => BURST_BYTES_MAX,
            bytes if bytes < 2 * self.budget_bytes => WAITING_BYTES_MAX,
            bytes => (bytes < 3 * self.budget_bytes).into(),
        }
    }

    fn hold(&self, table: TableVersion, message: &Message) -> Rc<Held> {
        let small = Some(message.as_bytes()).filter(|bytes| bytes.len() < LARGE_MESSAGE_BYTES);
        let copy = small.and_then(|bytes| Bytes::copy_from_slice(bytes).try_into().ok());
        let held =
            Held { message: copy.unwrap_or_else(|| message.clone()), table, memory: Rc::clone(&self.memory) };
        self.memory.update(|bytes| bytes + held.bytes());
        Rc::new(held)
    }
}

impl Listeners {
    fn of(&self, subscriber: &Subscriber) -> Option<&Listener> {
        self.first
            .as_ref()
            .filter(|it| it.subscriber.id == subscriber.id)
            .or_else(|| self.others.get(&subscriber.id))
    }
}

impl Listener {
    fn accepts(&self, publisher: u64) -> bool {
        !self.options.no_local || self.subscriber.publisher != publisher
    }
}

impl Grant {
    #[inline]
    fn add(&mut self, options: Options) {
        self.qos = self.qos.max(options.qos);
        self.retain_as_published |= options.retain_as_published;
        if options.id != 0 {
            self.ids.push(options.id);
        }
    }
}

impl Subscriber {
    /// A client with an `id` that is unique in its gateway, and its [`queue_types::publisher_id`].
    #[must_use]
    pub fn new(id: u64, publisher: u64) -> Rc<Self> {
        Rc::new(Self { id, publisher, mailbox: RefCell::default() })
    }

    /// Its [`queue_types::publisher_id`].
    #[must_use]
    pub const fn publisher(&self) -> u64 {
        self.publisher
    }

    /// Ready while messages wait. Only the last caller is woken.
    pub fn poll(&self, context: &Context<'_>) -> Poll<()> {
        let mut mailbox = self.mailbox.borrow_mut();
        if !mailbox.deliveries.is_empty() && !mailbox.is_switching() {
            return Poll::Ready(());
        }
        mailbox.waker.get_or_insert_with(|| context.waker().clone()).clone_from(context.waker());
        Poll::Pending
    }

    /// Take the waiting messages in order, until `visit` returns false. They are in the MQTT form.
    #[inline]
    pub fn take(&self, mut visit: impl FnMut(&Message, &Grant) -> bool) {
        if self.mailbox.borrow().is_switching() {
            return;
        }
        let next = || self.mailbox.borrow_mut().pop();
        while next().is_some_and(|(delivery, grant)| visit(&delivery.held.message, &grant)) {}
    }
}

impl Mailbox {
    #[inline]
    fn push(&mut self, held: &Rc<Held>, options: Options) {
        held.memory.update(|bytes| bytes + DELIVERY_BYTES);
        self.bytes += DELIVERY_BYTES;
        self.deliveries.push_back(Delivery { held: Rc::clone(held), options });
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    #[inline]
    fn pop(&mut self) -> Option<(Delivery, Grant)> {
        let (first, mut grant) = (self.deliveries.pop_front()?, Grant::default());
        grant.add(first.options);
        self.bytes -= first.held.bytes() + DELIVERY_BYTES;
        while let Some(next) = self.deliveries.front().filter(|next| Rc::ptr_eq(&next.held, &first.held)) {
            grant.add(next.options);
            self.bytes -= DELIVERY_BYTES;
            self.deliveries.pop_front();
        }
        if self.deliveries.is_empty() {
            // An idle client keeps no buffer.
            self.deliveries = VecDeque::new();
        }
        self.is_stuck = false;
        Some((first, grant))
    }
}

impl Held {
    const fn bytes(&self) -> usize {
        MESSAGE_BYTES + self.message.as_bytes().len()
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.memory.update(|bytes| bytes - self.bytes());
    }
}

impl Drop for Delivery {
    #[inline]
    fn drop(&mut self) {
        self.held.memory.update(|bytes| bytes - DELIVERY_BYTES);
    }
}
