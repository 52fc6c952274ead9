//! What each command does.

use std::task::{Poll, ready};

use queue_types::mqtt::{MqttOutcome, is_session};
use queue_types::{Catalog, Command, Message, Outcome, Overflow, PipeId, QueueId};

use super::Store;
use super::enqueue::Arrival;
use super::visit::Visit;
use crate::state::consumers::ConsumerKey;
use crate::state::entry::{Entry, FifoId};
use crate::state::pipes::Note;
use crate::state::queue::{Change, Redrive};

/// With fewer ready messages, a queue takes transfers even while its store is blocked.
const BACKLOG_MIN: u64 = 1000;

/// The result of a command.
pub(super) enum Reply {
    Done,
    Note(Note),
    Got(Entry, Message, u64),
    /// The command had no effect.
    Unchanged(Outcome),
    /// A page of a listing, and what a gateway that misses it gets instead.
    Page {
        full: Outcome,
        empty: Outcome,
    },
}

impl From<Outcome> for Reply {
    fn from(outcome: Outcome) -> Self {
        Self::Note(Note::Outcome(outcome))
    }
}

impl Store {
    /// Apply a command and note its outcome. Pending if it has to be tried again.
    pub(super) fn run_command(
        &mut self,
        pipe: PipeId,
        number: u64,
        command: &Command,
        is_transfer: bool,
        catalog: &dyn Catalog,
    ) -> Poll<()> {
        let reply = if is_transfer {
            ready!(self.accept_transfer(command, catalog))
        } else {
            ready!(self.execute(pipe, command, catalog))
        };
        self.cx.work += 1;
        let session = self.cx.session(pipe);
        session.applied = number;
        // A successor may safely apply these again.
        session.must_log |= !matches!(
            reply,
            Reply::Unchanged(_)
                | Reply::Page { .. }
                | Reply::Note(Note::Outcome(Outcome::Empty | Outcome::Counts { .. }))
        );
        match reply {
            Reply::Done => {}
            Reply::Page { full, empty } => {
                session.outcomes.push((number, full));
                session.unlogged.push_back((number, Note::Outcome(empty)));
            }
            Reply::Unchanged(outcome) => {
                session.outcomes.push((number, outcome.clone()));
                session.unlogged.push_back((number, Note::Outcome(outcome)));
            }
            Reply::Got(entry, message, ready) => {
                session.outcomes.push((number, Outcome::Got(Box::new(entry.delivery(message)), ready)));
                session.unlogged.push_back((number, Note::Got(entry, ready)));
            }
            Reply::Note(note) => {
                match &note {
                    Note::Outcome(outcome @ Outcome::Mqtt(MqttOutcome::Connected(_))) => {
                        session.outcomes.push((number, outcome.clone()));
                        session.answer();
                    }
                    Note::Outcome(outcome) => session.outcomes.push((number, outcome.clone())),
                    Note::Attached(..) => session.answer(),
                    Note::Got(..) | Note::Detached(_) => {}
                }
                session.unlogged.push_back((number, note));
            }
        }
        Poll::Ready(())
    }

    /// A transfer is never refused. A blocked store delays it unless a target is nearly empty, so that consumers can drain the sender.
    fn accept_transfer(&mut self, command: &Command, catalog: &dyn Catalog) -> Poll<Reply> {
        if let Command::Publish { queues, message, delay_ms } = command {
            let has_backlog = |id| self.queues.get(id).is_some_and(|it| it.ready.count >= BACKLOG_MIN);
            if self.cx.blocked.is_some()
                && (queues.iter().all(has_backlog) || self.cx.lacks_memory_for_broadcast(queues))
            {
                return Poll::Pending;
            }
            let mut arrival = Arrival { message, body: None, is_transfer: true };
            self.publish(queues, &mut arrival, *delay_ms, catalog, &mut Vec::new());
        }
        Poll::Ready(Reply::Done)
    }

    fn execute(&mut self, pipe: PipeId, command: &Command, catalog: &dyn Catalog) -> Poll<Reply> {
        let reply = match *command {
            Command::Publish { .. } | Command::Settle { .. } => {
                Some(self.transact(pipe, std::slice::from_ref(command), catalog))
            }
            Command::Mqtt(ref command) => return self.execute_mqtt(pipe, command, catalog),
            Command::Attach { queue, .. } if is_session(queue) && !self.open_local_session(queue) => None,
            Command::Transaction(ref commands) => Some(self.transact(pipe, commands, catalog)),
            Command::Attach { queue, consumer, prefetch, priority, exclusive } => self
                .use_queue(queue, catalog)
                .map(|mut it| it.attach((pipe, consumer), prefetch, priority, exclusive)),
            Command::SetPrefetch { queue, consumer, prefetch } => {
                if let Some(mut visit) = self.use_queue(queue, catalog) {
                    visit.change(&Change::SetPrefetch((pipe, consumer), prefetch));
                }
                Some(Reply::Done)
            }
            Command::Detach { queue, consumer } => self.use_queue(queue, catalog).and_then(|mut visit| {
                visit.detach((pipe, consumer));
                visit.queue.closed.is_none().then_some(Reply::Note(Note::Detached(consumer)))
            }),
            Command::Get { queue } if self.is_unused(queue, catalog) => Some(Outcome::Empty.into()),
            Command::Get { queue } => match self.use_queue(queue, catalog) {
                Some(mut visit) => return visit.get(pipe),
                None => None,
            },
            Command::Count { queue, .. } if self.is_unused(queue, catalog) => {
                Some(Outcome::Counts { ready: 0, consumers: 0 }.into())
            }
            Command::Count { queue, touch } => {
                self.use_queue(queue, catalog).map(|mut it| it.count(touch).into())
            }
            Command::Purge { queue } => self.use_queue(queue, catalog).map(|mut it| it.purge().into()),
            Command::Delete { queue, if_unused, if_empty } => {
                self.use_queue(queue, catalog).map(|mut it| it.delete(if_unused, if_empty).into())
            }
            Command::Topic(ref command) => {
                let before = self.cx.log.open_bytes();
                let outcome = Outcome::Topic(Box::new(self.run_topic_command(pipe, command, catalog)));
                Some(if self.cx.log.open_bytes() == before {
                    Reply::Unchanged(outcome)
                } else {
                    outcome.into()
                })
            }
            Command::Redrive { queue, limit } => {
                self.use_queue(queue, catalog).map(|mut it| it.redrive(limit).into())
            }
        };
        Poll::Ready(reply.unwrap_or_else(|| Outcome::Closed.into()))
    }

    /// Whether a queue exists, has no state, and needs none to expire.
    fn is_unused(&self, id: QueueId, catalog: &dyn Catalog) -> bool {
        !self.queues.contains_key(&id)
            && catalog.queue(id).is_some_and(|info| info.settings.expires_ms.is_none())
    }

    /// Apply publishes and settlements in one step.
    fn transact(&mut self, pipe: PipeId, commands: &[Command], catalog: &dyn Catalog) -> Reply {
        let mut refused = Vec::new();
        for command in commands {
            if let Command::Publish { queues, message, delay_ms } = command {
                let mut arrival = Arrival { message, body: None, is_transfer: false };
                self.publish(queues, &mut arrival, *delay_ms, catalog, &mut refused);
            } else if let Command::Settle { queue, first, last, how } = *command
                && first <= last
                && let Some(mut visit) = self.use_queue(queue, catalog)
            {
                visit.settle(pipe, first.0, last.0, how);
            }
        }
        if refused.is_empty() {
            return Reply::Done;
        }
        refused.sort_unstable();
        refused.dedup();
        Outcome::Refused(refused).into()
    }
}

impl Visit<'_> {
    fn attach(&mut self, key: ConsumerKey, prefetch: u32, priority: i32, exclusive: bool) -> Reply {
        let consumers = &self.queue.consumers;
        if consumers.has_exclusive() || (exclusive && consumers.count() > 0) || consumers.contains(key) {
            return Outcome::InUse.into();
        }
        self.change(&Change::Attach { key, prefetch, priority, exclusive });

        Reply::Note(Note::Attached(self.id, key.1))
    }

    fn get(&mut self, pipe: PipeId) -> Poll<Reply> {
        self.touch();
        // An unreadable record must not hold up the pipe's other clients.
        if self.holds_its_share() || self.cx.log.cache.has_failed(self.id) {
            return Poll::Ready(Outcome::Empty.into());
        }
        self.dispatch();
        let Some(entry) = ready!(self.next_ready()) else { return Poll::Ready(Outcome::Empty.into()) };
        let message = ready!(self.head_message(&entry));
        self.change(&Change::Take(entry, pipe, None));
        self.count_delivery(&entry);
        Poll::Ready(Reply::Got(entry, message, self.queue.ready.count))
    }

    /// The ready messages, after what earlier commands have set off.
    fn ready_count(&mut self) -> u64 {
        self.dispatch();
        let settings = self.settings();
        let is_trimming = settings.overflow == Overflow::DropHead && self.queue.volatile.has_grown;
        self.queue.ready.count.min(settings.max_length.filter(|_| is_trimming).unwrap_or(u64::MAX))
    }

    fn count(&mut self, touch: bool) -> Outcome {
        if touch {
            self.touch();
        }
        Outcome::Counts { ready: self.ready_count(), consumers: self.queue.consumers.count() }
    }

    fn purge(&mut self) -> Outcome {
        let count = self.ready_count() + self.queue.delayed.count + self.queue.length(FifoId::UNROUTED);
        self.change(&Change::Purge(self.cx.common.timers.next_number));
        Outcome::Removed(count)
    }

    fn delete(&mut self, if_unused: bool, if_empty: bool) -> Outcome {
        let count = self.ready_count() + self.queue.stats().delayed;
        let unrouted = self.queue.length(FifoId::UNROUTED);
        // RabbitMQ keeps dead letters without a target only under `at-least-once`, so its clients expect other queues to be empty.
        let must_keep = self.settings().dead_letter.as_ref().is_some_and(|it| it.at_least_once);
        if if_empty && (count > 0 || (must_keep && unrouted > 0)) {
            return Outcome::NotEmpty;
        }
        if if_unused && self.queue.consumers.count() > 0 {
            return Outcome::InUse;
        }
        self.close();
        Outcome::Removed(count + unrouted)
    }

    fn redrive(&mut self, limit: u64) -> Outcome {
        let running = self.queue.redrive.as_ref().map_or(0, |redrive| redrive.left);
        let available = self.queue.ready_dead_letters.saturating_sub(running);
        let added = limit.min(available);
        if added > 0 {
            let ends = self.queue.ready_fifos().map(|fifo| fifo.end_id()).collect();
            let redrive = Redrive { left: running + added, is_whole: limit > available, ends };
            self.change(&Change::Redrive(Some(Box::new(redrive))));
        }
        Outcome::Removed(added)
    }
}
