//! The sending half of a gateway's pipe to one store.
//!
//! A pipe numbers commands, keeps them until they are answered, and sends them again over each new link. All clients of a gateway share
//! it. A publish without credit waits unnumbered, and so do the later requests of its client. Settlements never wait.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;

use queue_types::mqtt::MqttCommand;
use queue_types::{
    BlockReason, Command, ConsumerId, Delivery, Message, Outcome, PipeId, QueueId, Settlement, TableVersion,
};

use crate::mutant::{Mutant, planted};

#[cfg(any(test, feature = "mutants"))]
mod invariants;
mod receive;
mod send;
#[cfg(test)]
mod tests;

/// What a publish costs in credit besides its message.
const PUBLISH_OVERHEAD_BYTES: usize = 128;
/// A store applies a settlement in one step, so merging stops at this many entries.
const SETTLEMENT_ENTRIES_MAX: u64 = 512;

/// A client of the gateway. The pipe keeps the order of each client's requests.
pub type ClientId = u64;

/// What a pipe reports to its gateway. `T` is the token that was given with a command.
#[derive(Debug, Clone, PartialEq)]
pub enum Output<T> {
    /// A command is committed, or a barrier is reached. No outcome means success.
    Answered(ClientId, T, Option<Outcome>),
    /// A delivery, which the client must settle.
    Deliver(ClientId, (QueueId, ConsumerId), Delivery),
    /// The consumer's queue was deleted.
    Cancelled(ClientId, ConsumerId),
    /// The client must stop publishing, because the store is blocked or the credit is used up.
    Stalled(ClientId, Option<BlockReason>),
    /// The client may publish again.
    Released(ClientId),
}

/// What was unfinished when a pipe closed.
#[derive(Debug, PartialEq, Eq)]
pub struct Unfinished<T> {
    /// Commands and barriers whose outcome is unknown.
    pub tokens: Vec<(ClientId, T)>,
    /// The clients with such commands, with consumers, or with unsettled deliveries.
    pub clients: BTreeSet<ClientId>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Disconnected,
    /// There is a new link, on which `Open` or `Resume` has to be sent.
    Connected,
    /// The response to it is awaited. Earlier events are ignored, because some before them may be lost.
    Greeting,
    Live,
    Closed,
}

#[derive(Debug)]
struct Request<T> {
    client: ClientId,
    command: Command,
    token: Option<T>,
}

#[derive(Debug)]
enum Waiting<T> {
    Request(Request<T>),
    Barrier(ClientId, T),
}

#[derive(Debug)]
struct Consumer {
    client: ClientId,
    queue: QueueId,
    /// The number of its last delivery.
    received: u64,
    /// Whether its `Attach` has been answered.
    is_attached: bool,
}

/// A gateway's end of a pipe.
#[derive(Debug)]
pub struct Pipe<T> {
    attempt: u64,
    id: Option<PipeId>,
    phase: Phase,
    table: TableVersion,
    /// The number of the last answered command. `unanswered` starts after it.
    seen: u64,
    unanswered: VecDeque<Request<T>>,
    /// How many of `unanswered` were sent on the current link.
    sent: usize,
    /// The highest number that was sent on any link. Commands up to it must not change.
    sent_through: u64,
    barriers: BTreeMap<u64, Vec<(ClientId, T)>>,
    /// Each client's last command up to `indexed_through`. Barriers keep it, so that each of them need not search all commands.
    last_numbers: BTreeMap<ClientId, u64>,
    indexed_through: u64,
    waiting: VecDeque<Waiting<T>>,
    waiting_by_client: BTreeMap<ClientId, usize>,
    credit: usize,
    unanswered_bytes: usize,
    waiting_bytes: usize,
    blocked: Option<BlockReason>,
    stalled: BTreeSet<ClientId>,
    consumers: BTreeMap<ConsumerId, Consumer>,
    /// Unsettled deliveries of each client.
    held: BTreeMap<ClientId, u64>,
    /// Delivered bytes that have left the gateway and are not reported yet, and their sum.
    drained: BTreeMap<ConsumerId, u64>,
    drained_bytes: u64,
    is_kept_open: bool,
    last_frame_ms: u64,
    last_used_ms: u64,
    outputs: Vec<Output<T>>,
}

impl<T> Pipe<T> {
    /// A pipe without a link. `attempt` must be higher than that of the gateway's earlier pipes.
    #[must_use]
    pub const fn new(attempt: u64, credit: usize) -> Self {
        Self {
            attempt,
            id: None,
            phase: Phase::Disconnected,
            table: TableVersion(0),
            seen: 0,
            unanswered: VecDeque::new(),
            sent: 0,
            sent_through: 0,
            barriers: BTreeMap::new(),
            last_numbers: BTreeMap::new(),
            indexed_through: 0,
            waiting: VecDeque::new(),
            waiting_by_client: BTreeMap::new(),
            credit,
            unanswered_bytes: 0,
            waiting_bytes: 0,
            blocked: None,
            stalled: BTreeSet::new(),
            consumers: BTreeMap::new(),
            held: BTreeMap::new(),
            drained: BTreeMap::new(),
            drained_bytes: 0,
            is_kept_open: false,
            last_frame_ms: 0,
            last_used_ms: 0,
            outputs: Vec::new(),
        }
    }

    /// Set how many bytes of publishes may be unanswered. The last one may exceed that.
    pub const fn set_credit(&mut self, bytes: usize) {
        self.credit = bytes;
    }

    /// Set whether the pipe stays open while it is idle.
    pub const fn keep_open(&mut self, is_kept_open: bool) {
        self.is_kept_open = is_kept_open;
    }

    /// Queue a command that was made with routing table `table`. With a token, its answer is reported.
    pub fn push(&mut self, client: ClientId, table: TableVersion, command: Command, token: Option<T>) {
        self.table = self.table.max(table);
        self.release_held(client, &command);
        let new = |queue| Consumer { client, queue, received: 0, is_attached: false };
        match &command {
            Command::Attach { queue, consumer, .. } => _ = self.consumers.insert(*consumer, new(*queue)),
            // The answer names the queue.
            Command::Mqtt(MqttCommand::Connect(it)) => {
                _ = self.consumers.insert(it.consumer, new(QueueId(0)))
            }
            // It is settled like a delivery.
            Command::Mqtt(MqttCommand::Track(_)) => *self.held.entry(client).or_default() += 1,
            _ => {}
        }
        let bytes = credit_of(&command);
        let must_wait = match bytes {
            0 => !self.may_overtake(&command) && self.waiting_by_client.contains_key(&client),
            _ => !self.waiting.is_empty() || !self.has_credit(),
        };
        let request = Request { client, command, token };
        if !must_wait {
            return self.number(request, bytes);
        }
        self.wait(Waiting::Request(request));
        let is_congested =
            self.blocked.is_some() || self.unanswered_bytes + self.waiting_bytes >= self.credit;
        if is_congested && self.stalled.insert(client) {
            self.outputs.push(Output::Stalled(client, self.blocked));
        }
    }

    /// Report `token` when all earlier commands of the client are answered.
    pub fn barrier(&mut self, client: ClientId, token: T) {
        if self.waiting_by_client.contains_key(&client) {
            self.wait(Waiting::Barrier(client, token));
        } else {
            self.numbered_barrier(client, token);
        }
    }

    /// Whether the client has unsettled deliveries from this pipe.
    #[must_use]
    pub fn is_held_by(&self, client: ClientId) -> bool {
        self.held.contains_key(&client)
    }

    /// Whether the client has commands that wait for credit.
    #[must_use]
    pub fn has_waiting(&self, client: ClientId) -> bool {
        self.waiting_by_client.contains_key(&client)
    }

    /// Note that delivered bytes have left the gateway, so that the consumer's window may grow.
    pub fn drained(&mut self, consumer: ConsumerId, bytes: u64) {
        *self.drained.entry(consumer).or_default() += bytes;
        self.drained_bytes += bytes;
    }

    /// Note that clients have disconnected. Their waiting publishes are dropped if the store is blocked, or unreachable with a backlog.
    /// Otherwise publishers that keep reconnecting would fill the memory.
    pub fn abandon(&mut self, clients: &[ClientId]) {
        let is_stuck =
            self.blocked.is_some() || (self.phase != Phase::Live && self.waiting_bytes > self.credit);
        if !is_stuck || clients.is_empty() {
            return;
        }
        for client in clients {
            self.waiting_by_client.remove(client);
            self.stalled.remove(client);
        }
        for waiting in mem::take(&mut self.waiting) {
            let client = waiting.client();
            match waiting {
                other if self.has_waiting(client) => self.waiting.push_back(other),
                Waiting::Barrier(_, token) => self.numbered_barrier(client, token),
                Waiting::Request(request) if credit_of(&request.command) == 0 => self.number(request, 0),
                Waiting::Request(Request { command, token, .. }) => {
                    self.waiting_bytes -= credit_of(&command);
                    for command in rolled_back(command) {
                        self.number(Request { client, command, token: None }, 0);
                    }
                    let refused = Some(Outcome::Refused(Vec::new()));
                    self.outputs.extend(token.map(|token| Output::Answered(client, token, refused)));
                }
            }
        }
    }

    /// Stop keeping the pipe open for a client that will settle nothing more.
    pub fn forget(&mut self, client: ClientId) {
        self.held.remove(&client);
    }

    /// Whether there is anything to report.
    #[must_use]
    pub const fn has_outputs(&self) -> bool {
        !self.outputs.is_empty()
    }

    /// What there is to report, in order.
    pub fn take_outputs(&mut self) -> Vec<Output<T>> {
        mem::take(&mut self.outputs)
    }

    /// Whether it is closed for good. Further commands need a new pipe.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.phase == Phase::Closed
    }

    /// Whether every command has been answered.
    #[must_use]
    pub fn is_answered(&self) -> bool {
        self.unanswered.is_empty() && self.waiting.is_empty()
    }

    /// The numbered commands that have no answer yet.
    pub fn unanswered(&self) -> impl Iterator<Item = (ClientId, &Command)> {
        self.unanswered.iter().map(|request| (request.client, &request.command))
    }

    /// Give up the pipe, after its outputs have been taken.
    #[must_use]
    pub fn into_unfinished(self) -> Unfinished<T> {
        let mut clients: BTreeSet<_> =
            self.held.into_keys().chain(self.consumers.values().map(|it| it.client)).collect();
        let mut tokens = Vec::new();
        for waiting in self.unanswered.into_iter().map(Waiting::Request).chain(self.waiting) {
            let (client, token) = match waiting {
                Waiting::Request(request) => (request.client, request.token),
                Waiting::Barrier(client, token) => (client, Some(token)),
            };
            clients.insert(client);
            tokens.extend(token.map(|token| (client, token)));
        }
        tokens.extend(self.barriers.into_values().flatten());
        Unfinished { tokens, clients }
    }

    /// A store says whether it is blocked when it opens a pipe, so there is no credit before that.
    const fn has_credit(&self) -> bool {
        self.id.is_some() && self.blocked.is_none() && self.unanswered_bytes < self.credit
    }

    fn may_overtake(&self, command: &Command) -> bool {
        match command {
            Command::Settle { .. } | Command::Transaction(_) => !planted(Mutant::AckWaitsForCredit),
            Command::Detach { consumer, .. } | Command::SetPrefetch { consumer, .. } => {
                self.consumers.get(consumer).is_none_or(|it| it.is_attached)
            }
            Command::Topic(_) => true,
            Command::Mqtt(command) => command.may_overtake(),
            _ => false,
        }
    }

    fn release_held(&mut self, client: ClientId, command: &Command) {
        match command {
            Command::Settle { first, last, .. } => {
                let Some(held) = self.held.get_mut(&client) else { return };
                *held = held.saturating_sub(last.0 - first.0 + 1);
                if *held == 0 {
                    self.held.remove(&client);
                }
            }
            Command::Transaction(commands) => commands.iter().for_each(|it| self.release_held(client, it)),
            _ => {}
        }
    }

    fn wait(&mut self, waiting: Waiting<T>) {
        *self.waiting_by_client.entry(waiting.client()).or_default() += 1;
        self.waiting_bytes += waiting.credit();
        self.waiting.push_back(waiting);
    }

    /// Number the waiting commands for which there is credit.
    fn admit(&mut self) {
        while self.waiting.front().is_some_and(|it| it.credit() == 0 || self.has_credit())
            && let Some(waiting) = self.waiting.pop_front()
        {
            let (client, bytes) = (waiting.client(), waiting.credit());
            self.waiting_bytes -= bytes;
            match waiting {
                Waiting::Request(request) => self.number(request, bytes),
                Waiting::Barrier(client, token) => self.numbered_barrier(client, token),
            }
            let count = self.waiting_by_client.get_mut(&client).expect("counted when it began to wait");
            *count -= 1;
            if *count == 0 {
                self.waiting_by_client.remove(&client);
                if self.stalled.remove(&client) {
                    self.outputs.push(Output::Released(client));
                }
            }
        }
    }

    fn number(&mut self, request: Request<T>, bytes: usize) {
        if request.token.is_none()
            && self.seen + self.unanswered.len() as u64 > self.sent_through
            && let Some(last) = self.unanswered.back_mut().filter(|last| last.client == request.client)
            && merge_settlements(&mut last.command, &request.command)
        {
            return;
        }
        self.unanswered_bytes += bytes;
        self.unanswered.push_back(request);
    }

    /// As [`Pipe::barrier`], but without the commands that wait for credit.
    pub fn numbered_barrier(&mut self, client: ClientId, token: T) {
        let end = self.seen + self.unanswered.len() as u64;
        for (number, request) in (self.indexed_through + 1..=end).rev().zip(self.unanswered.iter().rev()) {
            let last = self.last_numbers.entry(request.client).or_default();
            *last = number.max(*last);
        }
        self.indexed_through = end;
        match self.last_numbers.get(&client) {
            Some(number) => self.barriers.entry(*number).or_default().push((client, token)),
            None => self.outputs.push(Output::Answered(client, token, None)),
        }
    }
}

impl<T> Waiting<T> {
    const fn client(&self) -> ClientId {
        match self {
            Self::Request(Request { client, .. }) | Self::Barrier(client, _) => *client,
        }
    }

    fn credit(&self) -> usize {
        match self {
            Self::Request(request) => credit_of(&request.command),
            Self::Barrier(..) => 0,
        }
    }
}

/// The credit that a command needs, which is 0 unless it publishes.
#[must_use]
#[inline]
pub fn credit_of(command: &Command) -> usize {
    match command {
        Command::Publish { queues, message, .. } => {
            PUBLISH_OVERHEAD_BYTES + message.as_bytes().len() + queues.len() * size_of::<QueueId>()
        }
        Command::Transaction(commands) => commands.iter().map(credit_of).sum(),
        Command::Mqtt(command) => {
            command.published().map_or(0, |it| PUBLISH_OVERHEAD_BYTES + it.as_bytes().len())
        }
        _ => 0,
    }
}

/// About the encoded size of a command. Some commands carry messages without needing credit.
fn encoded_bytes(command: &mut Command) -> usize {
    let mut bytes = 0;
    let count = &mut |message: &mut Message| bytes += message.as_bytes().len();
    let rest = match command {
        Command::Topic(command) => {
            command.messages_mut(count);
            command.bytes_without_messages()
        }
        Command::Mqtt(command) => {
            command.messages_mut(count);
            match command {
                MqttCommand::Connect(connect) => connect.client_id.len() + connect.user.len(),
                MqttCommand::ReadRetained { filter, from } => filter.len() + from.len(),
                _ => 0,
            }
        }
        other => credit_of(other),
    };
    bytes + rest
}

/// Extend `earlier` by `later` if they settle adjacent entries in the same way. Returns whether it did.
#[inline]
pub fn merge_settlements(earlier: &mut Command, later: &Command) -> bool {
    if let Command::Settle { queue, first: start, last, how } = earlier
        && let Command::Settle { queue: same_queue, first, last: new_last, how: same_way } = *later
        && (*queue, *how, last.0.checked_add(1)) == (same_queue, same_way, Some(first.0))
        && new_last.0.saturating_sub(start.0) < SETTLEMENT_ENTRIES_MAX
    {
        *last = new_last;
        return true;
    }
    false
}

/// The commands that requeue what a transaction would have settled.
pub fn rolled_back(command: Command) -> impl Iterator<Item = Command> {
    let commands = if let Command::Transaction(commands) = command { commands } else { Vec::new() };
    commands.into_iter().filter_map(|command| match command {
        Command::Settle { queue, first, last, .. } => {
            Some(Command::Settle { queue, first, last, how: Settlement::Requeue })
        }
        _ => None,
    })
}
