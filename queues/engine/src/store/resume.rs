//! Sends a gateway what it missed while it had no link.

use std::collections::{BTreeMap, BTreeSet};

use queue_types::mqtt::MqttOutcome;
use queue_types::{ConsumerId, FromStore, Outcome, PipeId, QueueId};

use super::Store;
use crate::loss_mutant;
use crate::state::entry::Entry;
use crate::state::pipes::Note;
use crate::state::windows::Windows;

/// The entries that were delivered and not received, by consumer and delivery number.
type Missed = BTreeMap<(ConsumerId, u64), Entry>;

/// The queue and the last received delivery number of each consumer.
type Known = BTreeMap<ConsumerId, (QueueId, u64)>;

/// The consumers that the gateway names, and those whose `Attach` it has no answer to.
fn known_consumers(received: &[(QueueId, ConsumerId, u64)], notes: &[(u64, Note)]) -> Known {
    let attached = notes.iter().filter_map(|(_, note)| match *note {
        Note::Attached(queue, consumer) => Some((queue, consumer, 0)),
        Note::Outcome(Outcome::Mqtt(MqttOutcome::Connected(ref it))) => {
            Some((it.claim.session, it.consumer, 0))
        }
        _ => None,
    });
    attached
        .chain(received.iter().copied())
        .map(|(queue, consumer, last)| (consumer, (queue, last)))
        .collect()
}

fn queues_of(consumers: &Known) -> BTreeSet<QueueId> {
    consumers.values().map(|(queue, _)| *queue).collect()
}

impl Store {
    /// Whether a gateway has received deliveries that the log has lost. It would take new ones for repeats.
    pub(super) fn lacks_deliveries(&self, pipe: PipeId, received: &[(QueueId, ConsumerId, u64)]) -> bool {
        if loss_mutant::planted(loss_mutant::Mutant::KeepsLostPipes) {
            return false;
        }
        received.iter().any(|&(queue, consumer, last)| {
            let delivered = self.queues.get(&queue).and_then(|it| it.consumers.delivered((pipe, consumer)));
            delivered.is_some_and(|delivered| delivered < last)
        })
    }

    /// Returns false while messages are being read.
    pub(super) fn resume(&mut self, pipe: PipeId, received: &[(QueueId, ConsumerId, u64)]) -> bool {
        let arrivals = self.cx.log.cache.arrivals;
        if self.cx.session(pipe).collected_at.replace(arrivals) == Some(arrivals) {
            return false;
        }
        let notes: Vec<_> = self.cx.common.pipes.open[&pipe].unseen().cloned().collect();
        let consumers = known_consumers(received, &notes);
        let missed = self.missed(pipe, &consumers);
        let got = notes
            .iter()
            .filter_map(|(_, note)| if let Note::Got(entry, _) = note { Some(entry) } else { None });
        if !self.collect(pipe, missed.values().chain(got)) {
            return false;
        }
        self.reset_windows(pipe, &consumers, &missed);
        let cancelled = self.cancelled(pipe, consumers, &notes);

        self.resume_shares(pipe);
        self.send_missed(pipe, notes, missed);
        for consumer in cancelled {
            self.cx.session(pipe).send(FromStore::Cancelled { consumer });
        }
        true
    }

    /// The consumers that are gone although the gateway has not detached them.
    fn cancelled(&self, pipe: PipeId, mut consumers: Known, notes: &[(u64, Note)]) -> Vec<ConsumerId> {
        for (_, note) in notes {
            if let Note::Detached(consumer) = note {
                consumers.remove(consumer);
            }
        }
        consumers.retain(|&id, (queue, _)| {
            !self.queues.get(queue).is_some_and(|it| it.consumers.contains((pipe, id)))
                && self.cx.common.mqtt.owner(*queue).is_none_or(|owner| owner.key != (pipe, id))
        });
        consumers.into_keys().collect()
    }

    fn missed(&self, pipe: PipeId, consumers: &Known) -> Missed {
        let mut missed = Missed::new();
        for queue in queues_of(consumers).iter().filter_map(|id| self.queues.get(id)) {
            for open in queue.open.values().filter(|open| open.pipe == pipe) {
                if consumers.get(&open.consumer).is_some_and(|&(_, last)| open.number > last) {
                    missed.insert((open.consumer, open.number), open.entry);
                }
            }
        }
        missed
    }

    /// Gather the messages of these entries in the session. Returns whether it has all.
    fn collect<'a>(&mut self, pipe: PipeId, entries: impl Iterator<Item = &'a Entry>) -> bool {
        let mut has_all = true;
        for entry in entries {
            if !self.cx.session(pipe).collected.contains_key(&entry.offset) {
                let message = self.cx.log.message(entry.body(), None);
                has_all &= message.is_some();
                self.cx.session(pipe).collected.extend(message.map(|message| (entry.offset, message)));
            }
        }
        has_all
    }

    fn reset_windows(&mut self, pipe: PipeId, consumers: &Known, missed: &Missed) {
        let mut windows = Windows::default();
        for id in queues_of(consumers) {
            let Some(queue) = self.queues.get_mut(&id) else { continue };
            for key in queue.consumers.keys().filter(|key| key.0 == pipe).collect::<Vec<_>>() {
                for (_, entry) in missed.range((key.1, 0)..=(key.1, u64::MAX)) {
                    windows.fill(key.1, entry.bytes, self.cx.config.window_bytes);
                }
                queue.consumers.update(key, |_| ());
            }
            self.cx.schedule(id, queue);
        }
        self.cx.session(pipe).windows = windows;
    }

    /// Each consumer's deliveries go after the answer to its `Attach`, and before the answer to its `Detach`.
    fn send_missed(&mut self, pipe: PipeId, notes: Vec<(u64, Note)>, mut missed: Missed) {
        let blocked = self.cx.blocked;
        let session = self.cx.session(pipe);
        session.is_connected = true;
        session.send(FromStore::Resumed { pipe });
        let messages = std::mem::take(&mut session.collected);
        let delivery = |entry: Entry| entry.delivery(messages[&entry.offset].clone());
        let deliver =
            |((consumer, number), entry)| FromStore::Deliver { consumer, number, delivery: delivery(entry) };
        for (number, note) in notes {
            match note {
                Note::Outcome(outcome) => session.outcomes.push((number, outcome)),
                Note::Got(entry, ready) => {
                    session.outcomes.push((number, Outcome::Got(Box::new(delivery(entry)), ready)))
                }
                Note::Attached(..) => {}
                Note::Detached(consumer) => {
                    let outcomes = std::mem::take(&mut session.outcomes);
                    session.send(FromStore::Answered { through: number - 1, outcomes });
                    let own = missed.extract_if((consumer, 0)..=(consumer, u64::MAX), |_, _| true);
                    session.events.extend(own.map(deliver));
                }
            }
        }
        session.answer();
        session.send(FromStore::Blocked(blocked));
        session.events.extend(missed.into_iter().map(deliver));
    }
}
