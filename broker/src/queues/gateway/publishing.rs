//! Spreads publishes, transactions and flushes over stores and topics, and joins their answers.

use std::collections::BTreeMap;
use std::mem;
use std::rc::Rc;
use std::sync::Arc;

use ::topology::names::is_reply_to;
use queue_engine::pipe::{ClientId, merge_settlements, rolled_back};
use queue_types::{Command, EntryId, Message, QueueRef, Settlement, StoreId, TableVersion, Target};

use super::inbox::Obstacle;
use super::state::{Awaited, State, Token, refused};

/// A client stops publishing when it, or the whole gateway, has this many bytes on their way to topics.
const CLIENT_TOPIC_BYTES: usize = 4 << 20;
const GATEWAY_TOPIC_BYTES: usize = 32 << 20;
/// Each new connection can add to that, so beyond this amount a publisher is disconnected.
const GATEWAY_TOPIC_BYTES_MAX: usize = 256 << 20;
/// What a message on its way costs besides its bytes.
const OVERHEAD_BYTES: usize = 128;

/// Comes back when a topic has answered a publish.
pub(super) struct TopicToken {
    client: ClientId,
    bytes: usize,
    token: Option<Token>,
}

/// Publishes and settlements that take effect at the commit, atomically in each store. Dropping it is a rollback.
#[derive(Default)]
pub(crate) struct Transaction {
    table: TableVersion,
    commands: BTreeMap<StoreId, Vec<Command>>,
    others: Vec<Leg>,
}

/// The part of a publish that goes to one place.
enum Leg {
    Store(StoreId, Command),
    Topic(Arc<str>, Message),
    Reply(QueueRef, Message),
}

/// Runs of targets that share one copy of the message.
fn groups(targets: &[Target]) -> impl Iterator<Item = &[Target]> {
    targets.chunk_by(|a, b| {
        matches!((a, b), (Target::Queue(a), Target::Queue(b)) if a.store == b.store && !is_reply_to(a.id) && !is_reply_to(b.id))
    })
}

impl Leg {
    fn new(group: &[Target], message: Message) -> Self {
        let (store, delay_ms) = match &group[0] {
            Target::Topic(topic) => return Self::Topic(Arc::clone(topic), message),
            Target::Queue(queue) if is_reply_to(queue.id) => return Self::Reply(*queue, message),
            Target::Queue(queue) => (queue.store, 0),
            Target::Delayed(queue, delay_ms) => (queue.store, *delay_ms),
        };
        let queues = group.iter().filter_map(|target| match target {
            Target::Queue(queue) | Target::Delayed(queue, _) => Some(queue.id),
            Target::Topic(_) => None,
        });
        Self::Store(store, Command::Publish { queues: queues.collect(), message, delay_ms })
    }
}

impl Transaction {
    pub(crate) fn publish(&mut self, table: TableVersion, targets: &[Target], message: Message) {
        self.table = self.table.max(table);
        for group in groups(targets) {
            match Leg::new(group, message.clone()) {
                Leg::Store(store, command) => self.commands.entry(store).or_default().push(command),
                other => self.others.push(other),
            }
        }
    }

    pub(crate) fn settle(&mut self, queue: QueueRef, entry: EntryId, how: Settlement) {
        let command = Command::Settle { queue: queue.id, first: entry, last: entry, how };
        let commands = self.commands.entry(queue.store).or_default();
        if !commands.last_mut().is_some_and(|last| merge_settlements(last, &command)) {
            commands.push(command);
        }
    }
}

impl State {
    /// Send a message to its targets. `token` completes when all of them have answered.
    pub(super) fn publish(
        &mut self,
        client: ClientId,
        (targets, table): (&[Target], TableVersion),
        message: Message,
        token: Option<Token>,
    ) {
        if self.is_lost(client) {
            return;
        }
        if groups(targets).next().is_some_and(|group| group.len() == targets.len()) {
            return self.send_leg(client, table, Leg::new(targets, message), token);
        }
        self.send_legs(client, table, groups(targets).map(|group| Leg::new(group, message.clone())), token);
    }

    pub(super) fn commit(&mut self, client: ClientId, transaction: Transaction) -> Awaited {
        let (Transaction { table, commands, others }, (token, awaited)) = (transaction, Token::caller());
        let by_store = commands.into_iter().map(|(store, commands)| (store, Command::Transaction(commands)));
        if self.is_lost(client) {
            for (store, command) in by_store {
                rolled_back(command).for_each(|requeue| self.push_settlement(client, store, requeue));
            }
        } else {
            let legs = by_store.map(|(store, command)| Leg::Store(store, command)).chain(others);
            self.send_legs(client, table, legs, Some(token));
        }
        awaited
    }

    /// Completes when all earlier commands of the client are answered.
    pub(super) fn flush(&mut self, client: ClientId) -> Awaited {
        let (token, awaited) = Token::caller();
        let joint = token.split();
        for store in self.busy_stores() {
            self.with_pipe(store, |pipe| pipe.barrier(client, Token::Part(Rc::clone(&joint))));
        }
        if let Some(inbox) = self.clients.get_mut(&client).filter(|inbox| inbox.topic_bytes > 0) {
            // Topics answer in any order, so the client pauses until none of its publishes is left.
            inbox.stall(Obstacle::Topics, None);
            inbox.topic_barriers.push(Token::Part(Rc::clone(&joint)));
        }
        self.release_joint(client, joint);
        awaited
    }

    pub(super) fn topic_answered(
        &mut self,
        TopicToken { client, bytes, token }: TopicToken,
        is_stored: bool,
    ) {
        self.topic_bytes -= bytes;
        if let Some(token) = token {
            self.complete(client, token, refused().filter(|_| !is_stored));
        }
        let Some(inbox) = self.clients.get_mut(&client) else { return };
        inbox.topic_bytes -= bytes;
        let has_credit = inbox.topic_bytes < CLIENT_TOPIC_BYTES && self.topic_bytes < GATEWAY_TOPIC_BYTES;
        if inbox.topic_bytes == 0 || (has_credit && inbox.topic_barriers.is_empty()) {
            inbox.release(Obstacle::Topics);
            for barrier in mem::take(&mut inbox.topic_barriers) {
                self.complete(client, barrier, None);
            }
        }
    }

    fn send_legs(
        &mut self,
        client: ClientId,
        table: TableVersion,
        legs: impl Iterator<Item = Leg>,
        token: Option<Token>,
    ) {
        let joint = token.map(Token::split);
        for leg in legs {
            self.send_leg(client, table, leg, joint.clone().map(Token::Part));
        }
        if let Some(joint) = joint {
            self.release_joint(client, joint);
        }
    }

    fn send_leg(&mut self, client: ClientId, table: TableVersion, leg: Leg, token: Option<Token>) {
        match leg {
            Leg::Store(store, command) => self.push(client, (store, table), command, token),
            Leg::Topic(topic, message) => self.send_to_topic(client, topic, message, token),
            Leg::Reply(to, message) => {
                self.replies.push((to, message));
                self.has_work.notify_one();
                if let Some(token) = token {
                    self.complete(client, token, None);
                }
            }
        }
    }

    fn send_to_topic(&mut self, client: ClientId, topic: Arc<str>, message: Message, token: Option<Token>) {
        let Some(inbox) = self.clients.get_mut(&client) else { return };
        let token = TopicToken { client, bytes: OVERHEAD_BYTES + message.as_bytes().len(), token };
        let is_overfull = self.topic_bytes >= GATEWAY_TOPIC_BYTES_MAX;
        self.topic_bytes += token.bytes;
        inbox.topic_bytes += token.bytes;
        if is_overfull {
            inbox.lose();
            return self.topic_answered(token, false);
        }
        if inbox.topic_bytes >= CLIENT_TOPIC_BYTES || self.topic_bytes >= GATEWAY_TOPIC_BYTES {
            inbox.stall(Obstacle::Topics, None);
        }
        self.to_topics.push((topic, message, token));
        self.has_work.notify_one();
    }
}
