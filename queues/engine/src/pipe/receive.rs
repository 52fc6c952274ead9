//! Applies what a link reports to a pipe.

use std::collections::BTreeSet;

use queue_types::mqtt::{MqttCommand, MqttOutcome, is_session};
use queue_types::{BlockReason, Command, FromStore, Outcome};

use super::{ClientId, Output, Phase, Pipe, Request, Waiting, credit_of};

impl<T> Pipe<T> {
    /// Continue on a new link.
    pub fn connected(&mut self) {
        if !self.is_closed() {
            self.phase = Phase::Connected;
            // The response to `Resume` says whether a block has ended. That to `Open` need not.
            self.blocked = self.id.and(self.blocked);
        }
    }

    /// Send nothing until there is a new link.
    pub fn disconnected(&mut self) {
        if !self.is_closed() {
            self.phase = Phase::Disconnected;
        }
    }

    /// Close the pipe to a local store that has ended with its broker. Its MQTT sessions have ended too, so publishes to them succeed.
    pub fn store_ended(&mut self) {
        self.phase = Phase::Closed;
        let waiting = self.waiting.iter_mut().filter_map(|waiting| match waiting {
            Waiting::Request(request) => Some(request),
            Waiting::Barrier(..) => None,
        });
        for Request { client, command, token } in self.unanswered.iter_mut().chain(waiting) {
            if matches!(command, Command::Publish { queues, .. } if queues.iter().copied().all(is_session)) {
                self.outputs.extend(token.take().map(|token| Output::Answered(*client, token, None)));
            }
        }
    }

    /// Take an event from the current link.
    pub fn receive(&mut self, event: FromStore) {
        match (self.phase, event) {
            (_, FromStore::Closed { pipe }) if self.id == Some(pipe) => self.phase = Phase::Closed,
            (Phase::Greeting, FromStore::Opened { attempt, pipe })
                if attempt == self.attempt && self.id.is_none() =>
            {
                (self.id, self.phase) = (Some(pipe), Phase::Live);
            }
            (Phase::Greeting, FromStore::Resumed { pipe }) if self.id == Some(pipe) => {
                self.phase = Phase::Live;
            }
            (Phase::Live, FromStore::Answered { through, outcomes }) => self.answered(through, outcomes),
            (Phase::Live, FromStore::Deliver { consumer: id, number, delivery }) => {
                if let Some(consumer) = self.consumers.get_mut(&id).filter(|it| number > it.received) {
                    consumer.received = number;
                    *self.held.entry(consumer.client).or_default() += 1;
                    self.outputs.push(Output::Deliver(consumer.client, (consumer.queue, id), delivery));
                } else {
                    // A repeated delivery has used the window again.
                    self.drained(id, delivery.message.as_bytes().len() as u64);
                }
            }
            (Phase::Live, FromStore::Cancelled { consumer: id }) => {
                self.outputs.extend(self.consumers.remove(&id).map(|it| Output::Cancelled(it.client, id)));
            }
            (_, FromStore::Blocked(reason)) => self.set_blocked(reason),
            _ => {}
        }
    }

    /// A client learns of the end of a block when it is released.
    fn set_blocked(&mut self, reason: Option<BlockReason>) {
        self.blocked = reason;
        self.release_unaffected();
        if reason.is_some() {
            self.stalled.extend(self.affected());
            self.outputs.extend(self.stalled.iter().map(|client| Output::Stalled(*client, reason)));
        }
    }

    /// The clients whose requests cannot proceed. A store with too few replicas does not even confirm the publishes that it has accepted.
    pub(super) fn affected(&self) -> BTreeSet<ClientId> {
        let mut clients: BTreeSet<_> = self.waiting_by_client.keys().copied().collect();
        if self.blocked == Some(BlockReason::Replicas) {
            clients
                .extend(self.unanswered.iter().filter(|it| credit_of(&it.command) > 0).map(|it| it.client));
        }
        clients
    }

    fn release_unaffected(&mut self) {
        let affected = self.affected();
        self.outputs.extend(self.stalled.extract_if(.., |it| !affected.contains(it)).map(Output::Released));
    }

    fn answered(&mut self, through: u64, outcomes: Vec<(u64, Outcome)>) {
        let known = self.seen;
        let mut outcomes = outcomes.into_iter().filter(|(number, _)| *number > known).peekable();
        while self.seen < through.min(self.sent_through)
            && let Some(request) = self.unanswered.pop_front()
        {
            self.seen += 1;
            if self.last_numbers.get(&request.client) == Some(&self.seen) {
                self.last_numbers.remove(&request.client);
            }
            self.sent = self.sent.saturating_sub(1);
            let outcome = outcomes.next_if(|(number, _)| *number == self.seen);
            self.finish(request, outcome.map(|(_, outcome)| outcome));
        }
        while let Some(reached) = self.barriers.first_entry().filter(|it| *it.key() <= self.seen) {
            let barriers = reached.remove().into_iter();
            self.outputs.extend(barriers.map(|(client, token)| Output::Answered(client, token, None)));
        }
        if self.blocked == Some(BlockReason::Replicas) {
            self.release_unaffected();
        }
    }

    fn finish(&mut self, Request { client, command, token }: Request<T>, outcome: Option<Outcome>) {
        self.unanswered_bytes -= credit_of(&command);
        match (command, &outcome) {
            (Command::Attach { consumer, .. }, None) => {
                self.consumers.entry(consumer).and_modify(|it| it.is_attached = true);
            }
            (
                Command::Mqtt(MqttCommand::Connect(connect)),
                Some(Outcome::Mqtt(MqttOutcome::Connected(connected))),
            ) => {
                if let Some(consumer) = self.consumers.get_mut(&connect.consumer) {
                    (consumer.queue, consumer.is_attached) = (connected.claim.session, true);
                }
            }
            (Command::Mqtt(MqttCommand::Connect(connect)), _) => _ = self.consumers.remove(&connect.consumer),
            (
                Command::Attach { consumer, .. }
                | Command::Detach { consumer, .. }
                | Command::Mqtt(MqttCommand::Disconnect { consumer, .. }),
                _,
            ) => {
                self.consumers.remove(&consumer);
            }
            (_, Some(Outcome::Got(..))) => *self.held.entry(client).or_default() += 1,
            _ => {}
        }
        self.outputs.extend(token.map(|token| Output::Answered(client, token, outcome)));
    }
}
