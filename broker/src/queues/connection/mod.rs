//! What the connections of AMQP and MQTT have in common: the task that serves the socket, and the bounds on their memory.

mod input;
mod memory;
mod publish_run;
mod socket;
mod spool;
mod timer;
mod unsent;
mod watch;

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use futures_util::task::AtomicWaker;
use runtime::{Clock, Effects, Monotonic};

pub(crate) use self::input::Input;
pub(crate) use self::memory::{Charge, Holding};
pub(crate) use self::publish_run::PublishRun;
pub(crate) use self::socket::{Drive, Next, serve};
use self::spool::Spooling;
pub(crate) use self::timer::Deadlines;
pub(crate) use self::unsent::Unsent;
pub(crate) use self::watch::Watched;
use crate::listeners::connections::Connections;
use crate::shard::services::ShardServices;
use crate::transport::slow_arrivals::Arrival;

/// A connection, as the code in this module sees it.
pub(crate) trait Served<E: Effects>: 'static {
    fn shard(&self) -> &ShardServices<E>;
    fn connections(&self) -> &Connections;
    fn status(&self) -> &Status;
}

/// What other tasks of the shard can see of a connection.
#[derive(Default)]
pub(crate) struct Status {
    /// Its number on the shard.
    pub(crate) id: u64,
    pub(crate) connected_at_ms: u64,
    pub(crate) waker: AtomicWaker,
    pub(crate) is_aborted: Cell<bool>,
    /// It sends no more, and holds nothing in the broker.
    pub(crate) is_drained: Cell<bool>,
    pub(crate) received_bytes: Cell<u64>,
    pub(crate) sent_bytes: Cell<u64>,
    /// Its unsent output in memory, and the part of that in direct replies.
    unsent_bytes: Cell<usize>,
    pub(crate) reply_bytes: Cell<u32>,
    spooling: RefCell<Option<Rc<Spooling>>>,
    /// Since when it has held request memory, less the time that it waited for more, and how much it holds.
    arriving: Cell<Option<(Monotonic, usize)>>,
    /// It holds that memory for a message that waits at a blocked store.
    pub(crate) is_blocked: Cell<bool>,
}

impl Status {
    pub(crate) fn new(id: u64, clock: &impl Clock) -> Self {
        Self { id, connected_at_ms: clock.unix_ms().try_into().unwrap_or(0), ..Self::default() }
    }

    /// The send in progress, if it uses files.
    pub(crate) fn spooling(&self) -> Option<Rc<Spooling>> {
        self.spooling.borrow().clone()
    }

    pub(crate) fn abort(&self) {
        self.is_aborted.set(true);
        self.waker.wake();
    }

    pub(crate) fn arrival(&self, now: Monotonic) -> Option<Arrival> {
        let (since, bytes) = self.arriving.get().filter(|_| !self.is_aborted.get())?;
        Some(Arrival { connection_id: self.id, bytes, received_for: now.since(since) })
    }
}
