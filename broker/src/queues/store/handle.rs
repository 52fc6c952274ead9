//! What other tasks of a shard share with the task that runs a store.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use model::NodeId;
use queue_engine::Store;
use queue_types::{Command, GatewayId, Peeked, Sender, StoreId, ToStore};
use runtime::Monotonic;
use runtime::sync::{Notify, oneshot};

/// The work of a frame or command without its message, counted as bytes.
const OVERHEAD_BYTES: usize = 128;

/// Above this backlog, frames from other stores are dropped. Those stores send them again.
const BACKLOG_BYTES_MAX: usize = 16 << 20;

/// One run of a store, from its election to its resignation.
pub(super) struct Handle {
    pub(super) id: StoreId,
    /// `None` while it loads, and after it has ended.
    pub(super) machine: RefCell<Option<Store>>,
    pub(super) inbox: RefCell<Inbox>,
    /// Makes the runner take a turn.
    pub(super) wake: Notify,
    pub(super) has_ended: Cell<bool>,
    /// The in-sync followers that are short of disk space, once they have been asked.
    pub(super) short_followers: RefCell<Option<BTreeSet<NodeId>>>,
    /// Gateways that have opened or resumed a pipe since the last review.
    pub(super) newcomers: RefCell<BTreeSet<Sender>>,
    /// Gateways that opened a pipe before this shard saw their broker unfenced, and the time until which they do not count as fenced.
    pub(super) early_gateways: RefCell<BTreeMap<GatewayId, Monotonic>>,
    /// Gateways that were told of too few replicas without the machine.
    pub(super) warned: RefCell<BTreeSet<Sender>>,
    pub(super) peeks: RefCell<BTreeMap<u64, oneshot::Sender<Vec<Peeked>>>>,
    /// The time and the cause of the last read of messages that failed.
    pub(super) failed_read: RefCell<Option<(Monotonic, String)>>,
}

impl Handle {
    pub(super) fn new(id: StoreId) -> Self {
        Self {
            id,
            machine: RefCell::default(),
            inbox: RefCell::default(),
            wake: Notify::new(),
            has_ended: Cell::new(false),
            short_followers: RefCell::default(),
            newcomers: RefCell::default(),
            early_gateways: RefCell::default(),
            warned: RefCell::default(),
            peeks: RefCell::default(),
            failed_read: RefCell::default(),
        }
    }

    /// Read from the machine, if it runs.
    pub(super) fn inspect<T>(&self, read: impl FnOnce(&Store) -> T) -> Option<T> {
        self.machine.borrow().as_ref().map(read)
    }

    /// Give the machine an input, if it runs, and have it polled.
    pub(super) fn input<T>(&self, give: impl FnOnce(&mut Store) -> T) -> Option<T> {
        self.wake.notify_one();
        self.machine.borrow_mut().as_mut().map(give)
    }

    /// Drop the machine and everything that waits for it.
    pub(super) fn end(&self) {
        self.has_ended.set(true);
        drop((self.machine.take(), self.inbox.take(), self.peeks.take()));
        self.wake.notify_one();
    }
}

/// Frames that wait for the store's next turn. It holds at most one window of each gateway.
#[derive(Default)]
pub(super) struct Inbox {
    frames: VecDeque<(Sender, ToStore, usize)>,
    pub(super) bytes: usize,
}

impl Inbox {
    /// Add a frame. A command above `command_bytes_max` closes its gateway's pipe: it could never be appended, and would be resent forever.
    pub(super) fn push(&mut self, from: Sender, mut frame: ToStore, command_bytes_max: usize) {
        let mut bytes = OVERHEAD_BYTES;
        match &frame {
            ToStore::Commands { pipe, commands, .. } => {
                let is_gateway = matches!(from, Sender::Gateway(_));
                if self.bytes > BACKLOG_BYTES_MAX && (!is_gateway || commands.is_empty()) {
                    return;
                }
                bytes += commands.iter().map(|it| OVERHEAD_BYTES + message_bytes(it)).sum::<usize>();
                if is_gateway
                    && bytes > command_bytes_max
                    && commands.iter().any(|it| message_bytes(it) > command_bytes_max)
                {
                    tracing::warn!(
                        limit = command_bytes_max,
                        "a message or transaction is too large for this broker's memory; disconnecting its sender. Raise millrace.memory.per.shard.bytes"
                    );
                    frame = ToStore::Close { pipe: *pipe };
                }
            }
            // All unanswered commands follow again.
            ToStore::Resume { .. } => {
                self.frames
                    .retain(|(sender, frame, _)| *sender != from || matches!(frame, ToStore::Close { .. }));
                self.bytes = self.frames.iter().map(|(_, _, bytes)| bytes).sum();
            }
            _ => {}
        }
        self.bytes += bytes;
        self.frames.push_back((from, frame, bytes));
    }

    /// Remove the oldest frames, until they add up to `bytes`.
    pub(super) fn take(&mut self, bytes: usize) -> impl Iterator<Item = (Sender, ToStore)> {
        let left = self.bytes.saturating_sub(bytes);
        std::iter::from_fn(move || {
            let (from, frame, bytes) = self.frames.pop_front_if(|_| self.bytes > left)?;
            self.bytes -= bytes;
            Some((from, frame))
        })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.frames.is_empty()
    }
}

fn message_bytes(command: &Command) -> usize {
    match command {
        Command::Publish { message, .. } => message.as_bytes().len(),
        Command::Transaction(commands) => commands.iter().map(message_bytes).sum(),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use queue_types::{Envelope, GatewayId, Message, PipeId, TableVersion};

    use super::*;

    const GATEWAY: Sender = Sender::Gateway(GatewayId { node: 1, incarnation: 1, shard: 0 });

    fn publish(bytes: usize) -> ToStore {
        let message = Message::new(&Envelope::default(), &vec![0; bytes]);
        let commands = vec![Command::Publish { queues: [].into_iter().collect(), message, delay_ms: 0 }];
        ToStore::Commands { pipe: PipeId(1), first: 1, seen: 0, table: TableVersion(0), commands }
    }

    #[test]
    fn resent_frames_do_not_pile_up() {
        let (mut inbox, frame) = (Inbox::default(), publish(1 << 20));
        for _ in 0..100 {
            inbox.push(GATEWAY, ToStore::Resume { pipe: PipeId(1), received: Vec::new() }, usize::MAX);
            inbox.push(GATEWAY, frame.clone(), usize::MAX);
            inbox.push(Sender::Store(StoreId::Shared(1)), frame.clone(), usize::MAX);
        }
        assert!(inbox.bytes < BACKLOG_BYTES_MAX + (3 << 20));
        assert_eq!(inbox.take(1).count(), 1);
        assert_eq!(inbox.take(usize::MAX).filter(|(from, _)| *from == GATEWAY).count(), 2);
    }

    #[test]
    fn a_command_that_cannot_be_appended_closes_its_pipe() {
        let mut inbox = Inbox::default();
        [900, 1_100].into_iter().for_each(|bytes| inbox.push(GATEWAY, publish(bytes), 1_000));
        let frames: Vec<_> = inbox.take(usize::MAX).map(|(_, frame)| frame).collect();
        assert_eq!(frames, [publish(900), ToStore::Close { pipe: PipeId(1) }]);
    }
}
