//! Spreads publishes, transactions and flushes over stores and topics, and joins their answers.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::rc::Rc;
use std::sync::Arc;

use ::topology::names::is_reply_to;
use queue_engine::pipe::{ClientId, Pipe, merge_settlements, rolled_back};
use queue_types::{
    Command, EntryId, GatewayId, Message, QueueRef, Settlement, StoreId, TableVersion, Target,
};

use super::inbox::Obstacle;
use super::state::{Awaited, State, Token, refused};
use crate::queues::pipes::LiveMessage;

/// A client stops publishing when it has this many bytes on their way to topics, or when the gateway has used its credit.
const CLIENT_TOPIC_BYTES: usize = 4 << 20;
/// Each new connection can add to that, so beyond this multiple of the credit a publisher is disconnected.
const TOPIC_CREDITS_MAX: usize = 8;
/// After this many bytes of direct replies, a client waits until the last one's receiver has memory for more.
const CLIENT_REPLY_BYTES: usize = 2 << 20;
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

/// Which of a client's commands a flush waits for.
#[derive(Default)]
pub(crate) struct FlushScope {
    pub(crate) stores: BTreeSet<StoreId>,
    pub(crate) has_topics: bool,
    /// Also those that wait for credit from these stores.
    pub(crate) awaits_credit: bool,
}

/// The part of a publish that goes to one place.
enum Leg {
    Store(StoreId, Command),
    Topic(Arc<str>, Message),
    Reply(QueueRef, Message),
    Live(GatewayId, LiveMessage),
}

/// Runs of targets that share one copy of the message.
fn groups(targets: &[Target]) -> impl Iterator<Item = &[Target]> {
    targets.chunk_by(|a, b| {
        matches!((a, b), (Target::Queue(a), Target::Queue(b)) if a.store == b.store && !is_reply_to(a.id) && !is_reply_to(b.id))
    })
}

impl Leg {
    fn new(table: TableVersion, group: &[Target], message: Message) -> Self {
        let (store, delay_ms) = match &group[0] {
            Target::Topic(topic) => return Self::Topic(Arc::clone(topic), message),
            Target::Subscribers(gateway) => return Self::Live(*gateway, (table, message)),
            Target::Queue(queue) if is_reply_to(queue.id) => return Self::Reply(*queue, message),
            Target::Queue(queue) => (queue.store, 0),
            Target::Delayed(queue, delay_ms) => (queue.store, *delay_ms),
        };
        let queues = group.iter().filter_map(|target| match target {
            Target::Queue(queue) | Target::Delayed(queue, _) => Some(queue.id),
            Target::Topic(_) | Target::Subscribers(_) => None,
        });
        Self::Store(store, Command::Publish { queues: queues.collect(), message, delay_ms })
    }
}

impl Transaction {
    pub(crate) fn publish(&mut self, table: TableVersion, targets: &[Target], message: Message) {
        self.table = self.table.max(table);
        for group in groups(targets) {
            match Leg::new(table, group, message.clone()) {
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
    /// Send a message to its targets. `token` completes when all of them have answered. Returns whether it waits for credit.
    pub(super) fn publish(
        &mut self,
        client: ClientId,
        (targets, table): (&[Target], TableVersion),
        message: Message,
        token: Option<Token>,
    ) -> bool {
        if self.is_lost(client) {
            return false;
        }
        if groups(targets).next().is_some_and(|group| group.len() == targets.len()) {
            return self.send_leg(client, table, Leg::new(table, targets, message), token);
        }
        self.send_legs(
            client,
            table,
            groups(targets).map(|group| Leg::new(table, group, message.clone())),
            token,
        )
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
        let stores = self.busy_stores().into_iter().collect();
        self.flush_only(client, &FlushScope { stores, has_topics: true, awaits_credit: true })
    }

    pub(super) fn flush_only(&mut self, client: ClientId, scope: &FlushScope) -> Awaited {
        let (token, awaited) = Token::caller();
        let joint = token.split();
        let barrier = if scope.awaits_credit { Pipe::barrier } else { Pipe::numbered_barrier };
        for store in &scope.stores {
            self.with_pipe(*store, |pipe| barrier(pipe, client, Token::Part(Rc::clone(&joint))));
        }
        if let Some(inbox) = self.clients.get_mut(&client).filter(|it| scope.has_topics && it.topic_bytes > 0)
        {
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
        let has_credit = inbox.topic_bytes < CLIENT_TOPIC_BYTES && self.topic_bytes < self.credit_bytes;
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
    ) -> bool {
        let (joint, mut waits) = (token.map(Token::split), false);
        for leg in legs {
            waits |= self.send_leg(client, table, leg, joint.clone().map(Token::Part));
        }
        if let Some(joint) = joint {
            self.release_joint(client, joint);
        }
        waits
    }

    /// Returns whether it waits for credit.
    fn send_leg(&mut self, client: ClientId, table: TableVersion, leg: Leg, token: Option<Token>) -> bool {
        match leg {
            Leg::Store(store, command) => {
                self.push(client, (store, table), command, token);
                return self.note_wait(client, store);
            }
            Leg::Topic(topic, message) => self.send_to_topic(client, topic, message, token),
            Leg::Live(to, message) => {
                self.send_live(Some(client), to, message);
                token.into_iter().for_each(|token| self.complete(client, token, None));
            }
            Leg::Reply(to, message) => {
                self.send_reply(client, to, message);
                if let Some(token) = token {
                    self.complete(client, token, None);
                }
            }
        }
        false
    }

    fn send_reply(&mut self, client: ClientId, to: QueueRef, message: Message) {
        let mut waiting = None;
        self.with_inbox(client, |inbox| {
            inbox.reply_bytes += OVERHEAD_BYTES + message.as_bytes().len();
            if inbox.reply_bytes >= CLIENT_REPLY_BYTES {
                (inbox.reply_bytes, waiting) = (0, Some(client));
                inbox.stall(Obstacle::Replies, None);
            }
        });
        self.replies.push((to, message, waiting));
        self.has_work.notify_one();
    }

    fn send_to_topic(&mut self, client: ClientId, topic: Arc<str>, message: Message, token: Option<Token>) {
        let Some(inbox) = self.clients.get_mut(&client) else { return };
        let token = TopicToken { client, bytes: OVERHEAD_BYTES + message.as_bytes().len(), token };
        let is_overfull = self.topic_bytes >= TOPIC_CREDITS_MAX * self.credit_bytes;
        self.topic_bytes += token.bytes;
        inbox.topic_bytes += token.bytes;
        if is_overfull {
            inbox.lose();
            return self.topic_answered(token, false);
        }
        if inbox.topic_bytes >= CLIENT_TOPIC_BYTES || self.topic_bytes >= self.credit_bytes {
            inbox.stall(Obstacle::Topics, None);
        }
        self.to_topics.push((topic, message, token));
        self.has_work.notify_one();
    }
}
