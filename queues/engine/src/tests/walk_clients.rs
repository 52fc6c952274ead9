//! The gateways of a walk: real pipes with clients that act at random.

use std::collections::{BTreeMap, VecDeque};

use fastrand::Rng;
use queue_types::*;

use super::fixtures::{Topology, attach, message, settle};
use super::oracle::{CopyId, DEAD, HIDDEN, Oracle, Publish, Receiver};
use crate::pipe::{Output, Pipe};

/// The queues with higher ids may be purged and deleted.
pub(super) const LAST_PERMANENT: QueueId = QueueId(7);

/// What all clients share.
pub(super) struct World {
    pub(super) rng: Rng,
    pub(super) now_ms: u64,
    pub(super) topology: Topology,
    pub(super) oracle: Oracle,
    pub(super) last_id: u64,
}

impl World {
    fn new_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }
}

pub(super) enum Token {
    Publish(u64),
    Settle(CopyId, Settlement),
    Get(Receiver),
    Attach(u64),
    Detach(u64),
    Count,
}

/// One gateway's use of one store.
pub(super) struct Client {
    pub(super) gateway: GatewayId,
    pub(super) store: usize,
    pub(super) pipe: Pipe<Token>,
    attempt: u64,
    /// Frames on their way to the store.
    pub(super) frames: VecDeque<ToStore>,
    /// Whether the link has broken, which the gateway has not noticed yet.
    pub(super) is_broken: bool,
    /// Each consumer with its last delivery number.
    consumers: BTreeMap<u64, (Receiver, u64)>,
    held: Vec<(CopyId, EntryId)>,
}

impl Client {
    pub(super) fn new(gateway: GatewayId, store: usize, world: &mut World) -> Self {
        let attempt = world.new_id();
        let mut pipe = Pipe::new(attempt, 2000);
        pipe.connected();
        let (frames, consumers, held) = Default::default();
        Self { gateway, store, pipe, attempt, frames, is_broken: false, consumers, held }
    }

    pub(super) fn restart(&mut self, world: &mut World) {
        world.oracle.closed_pipes.insert(self.attempt);
        *self = Self::new(self.gateway, self.store, world);
    }

    pub(super) fn reconnect(&mut self) {
        if std::mem::take(&mut self.is_broken) {
            self.frames.clear();
            self.pipe.connected();
        }
    }

    fn queues(&self, world: &World) -> Vec<QueueId> {
        let all = world.topology.queues.iter();
        all.filter(|(_, (store, _))| usize::from(*store) == self.store).map(|(id, _)| *id).collect()
    }

    fn push(&mut self, world: &World, command: Command, token: Option<Token>) {
        self.pipe.push(0, world.topology.version(), command, token);
    }

    fn receiver(&self, queue: QueueId, world: &mut World) -> Receiver {
        Receiver { id: world.new_id(), pipe: self.attempt, queue, since: world.now_ms }
    }

    pub(super) fn act(&mut self, world: &mut World) {
        let queues = self.queues(world);
        let queue = world.rng.choice(queues).unwrap();
        match world.rng.u8(..100) {
            0..35 if !DEAD.contains(&queue) => {
                (0..world.rng.u8(1..4)).for_each(|_| self.publish(queue, world))
            }
            35..70 if !self.held.is_empty() => {
                use Settlement::{Ack, Fail, Reject, Requeue, Unseen};
                let held = self.held.swap_remove(world.rng.usize(..self.held.len()));
                let how = world.rng.choice([Ack, Ack, Fail, Fail, Reject, Requeue, Unseen]).unwrap();
                self.settle(held, if how == Reject && DEAD.contains(&held.0.1) { Ack } else { how }, world);
            }
            70..78 => self.attach(queue, world.rng.u32(..4), world),
            78..85 => {
                if let Some(&(Receiver { id, queue, .. }, _)) = world.rng.choice(self.consumers.values()) {
                    self.push(
                        world,
                        Command::Detach { queue, consumer: ConsumerId(id) },
                        Some(Token::Detach(id)),
                    );
                }
            }
            85..93 => {
                let token = Token::Get(self.receiver(queue, world));
                self.push(world, Command::Get { queue }, Some(token));
            }
            93..96 => self.push(world, Command::Count { queue, touch: false }, Some(Token::Count)),
            96.. if queue > LAST_PERMANENT => {
                world.oracle.emptied.insert(queue);
                let delete = Command::Delete { queue, if_unused: false, if_empty: false };
                let command = if world.rng.bool() { delete } else { Command::Purge { queue } };
                self.push(world, command, None);
            }
            _ => {}
        }
    }

    fn publish(&mut self, queue: QueueId, world: &mut World) {
        let (number, mut queues) = (world.new_id(), self.queues(world));
        let rng = &mut world.rng;
        queues.retain(|&it| {
            it == queue || (queue != HIDDEN && it != HIDDEN && !DEAD.contains(&it) && rng.u8(..6) == 0)
        });
        let delay_ms = if queue == HIDDEN || rng.u8(..5) == 0 { rng.u64(..3000) } else { 0 };
        let ttl_ms = (rng.u8(..5) == 0).then(|| rng.u64(..8) * 150);
        let message = message(number, Some(rng.u8(..3)), ttl_ms);
        let command = Command::Publish { queues: queues[..].into(), message, delay_ms };
        let command = if rng.u8(..8) == 0 { Command::Transaction(vec![command]) } else { command };
        let publish = Publish { pipe: self.attempt, queues, at: world.now_ms, delay_ms, answer: None };
        world.oracle.publishes.insert(number, publish);
        self.push(world, command, Some(Token::Publish(number)));
    }

    fn attach(&mut self, queue: QueueId, prefetch: u32, world: &mut World) {
        let (receiver, priority) = (self.receiver(queue, world), world.rng.i32(0..2));
        self.consumers.insert(receiver.id, (receiver, 0));
        self.push(world, attach(queue, receiver.id, prefetch, priority), Some(Token::Attach(receiver.id)));
    }

    fn settle(&mut self, (id, entry): (CopyId, EntryId), how: Settlement, world: &mut World) {
        world.oracle.settling(id, self.attempt, how);
        self.push(world, settle(id.1, entry, how), Some(Token::Settle(id, how)));
    }

    /// Consume from every queue, and acknowledge everything.
    pub(super) fn drain(&mut self, world: &mut World) {
        for queue in self.queues(world) {
            if !self.consumers.values().any(|(it, _)| it.queue == queue) {
                self.attach(queue, 0, world);
            }
        }
        std::mem::take(&mut self.held).into_iter().for_each(|held| self.settle(held, Settlement::Ack, world));
    }

    pub(super) fn check_end(&self, world: &World) {
        assert!(self.pipe.is_answered() && self.held.is_empty(), "a command has no answer");
        let exists = |(it, _): &(Receiver, u64)| world.topology.queues.contains_key(&it.queue);
        assert!(self.consumers.values().all(exists), "a consumer of a deleted queue was not cancelled");
    }

    pub(super) fn receive(&mut self, event: FromStore, world: &mut World) {
        let number = if let FromStore::Deliver { number, .. } = event { number } else { 0 };
        self.pipe.receive(event);
        for output in self.pipe.take_outputs() {
            match output {
                Output::Answered(_, token, outcome) => self.answered(token, outcome, world),
                Output::Deliver(_, (_, consumer), delivery) => {
                    let (receiver, last) = self.consumers.get_mut(&consumer.0).unwrap();
                    assert_eq!(std::mem::replace(last, number) + 1, number, "a delivery was skipped");
                    self.held
                        .push((world.oracle.delivered(*receiver, &delivery, world.now_ms), delivery.entry));
                    self.pipe.drained(consumer, delivery.message.as_bytes().len() as u64);
                }
                Output::Cancelled(_, consumer) => {
                    let queue = self.consumers.remove(&consumer.0).unwrap().0.queue;
                    assert!(world.oracle.emptied.contains(&queue), "a consumer of {queue:?} is cancelled");
                }
                Output::Stalled(..) | Output::Released(_) => {}
            }
        }
    }

    fn answered(&mut self, token: Token, outcome: Option<Outcome>, world: &mut World) {
        let World { oracle, now_ms, .. } = world;
        match (token, outcome) {
            (Token::Publish(number), outcome) => {
                let refused = if let Some(Outcome::Refused(queues)) = outcome { queues } else { Vec::new() };
                oracle.publishes.get_mut(&number).unwrap().answer = Some((*now_ms, refused));
            }
            (Token::Settle(id, how), None) => oracle.settled(id, how),
            (Token::Get(receiver), Some(Outcome::Got(delivery, _))) => {
                self.held.push((oracle.delivered(receiver, &delivery, *now_ms), delivery.entry));
            }
            (Token::Attach(id), Some(Outcome::Closed)) | (Token::Detach(id), _) => {
                self.consumers.remove(&id);
            }
            (Token::Get(_), Some(Outcome::Empty | Outcome::Closed))
            | (Token::Count, Some(Outcome::Counts { .. } | Outcome::Closed))
            | (Token::Attach(_), None) => {}
            (_, outcome) => panic!("unexpected outcome {outcome:?}"),
        }
    }
}
