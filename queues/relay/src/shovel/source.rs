//! The connection on which a shovel consumes.
//!
//! | Step | Ends with | Next |
//! |---|---|---|
//! | `Lookup` | the queue's counts | `Waiting` if an earlier connection may hold messages; complete if nothing is left; else `Subscribing` |
//! | `Waiting` | a pause | `Lookup` |
//! | `Subscribing` | `consume-ok` | `Consuming` |
//! | `Consuming` | the last confirm before a stop; an idle time, if the shovel ends with its queue | `Cancelling` |
//! | `Cancelling` | `cancel-ok` | `Cancelled` |
//! | `Cancelled` | the last acknowledgement | `ClosingChannel`, which returns whatever was still reserved for the consumer |
//! | `ClosingChannel` | `close-ok` | `Lookup`, or the connection's close |

use amqp::{Code, Method, TableBuf};
use queue_types::TableView;

use super::client::{Client, Event, Message};
use super::lookup::{Found, Lookup};
use super::rules::{Rules, Until};
use super::{Outcome, Progress};
use crate::Result;
use crate::machine::{Phase, Turn};
use crate::mutant::{Mutant, planted};

const CONSUMER_TAG: &str = "millrace-shovel";
/// The time without a delivery after which the queue's length is checked, and the pause between checks for a predecessor.
const PAUSE_MS: u64 = 400;
/// How long a stop waits for the deliveries that are on their way.
const STOP_WAIT_MS: u64 = 1500;
const IDLE_ROUNDS_MAX: u8 = 3;
/// A broker notices a dead connection within this many heartbeat timeouts.
const TIMEOUTS_UNTIL_NOTICED: u64 = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Lookup(Lookup),
    Waiting,
    Subscribing,
    Consuming,
    Cancelling,
    Cancelled,
    ClosingChannel,
}

/// A round trip before a stop cancels the consumer.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Probe {
    Unsent,
    Sent,
    Answered,
}

pub(super) struct Source {
    pub(super) client: Client,
    step: Step,
    opened_ms: u64,
    /// When it last had a message or looked at the queue.
    active_ms: u64,
    /// It has been a consumer, so a count of zero does not stem from a queue that is still starting.
    has_consumed: bool,
    stopping_since_ms: Option<u64>,
    probe: Probe,
    /// The user may declare the queue passively.
    may_look_up: bool,
    is_leaving: bool,
    /// How often it has subscribed since the last delivery.
    idle_rounds: u8,
}

impl Source {
    pub(super) const fn new(now_ms: u64, client: Client) -> Self {
        Self {
            client,
            step: Step::Lookup(Lookup::Channel),
            opened_ms: now_ms,
            active_ms: now_ms,
            has_consumed: false,
            stopping_since_ms: None,
            probe: Probe::Unsent,
            may_look_up: false,
            is_leaving: false,
            idle_rounds: 0,
        }
    }

    pub(super) const fn phase(&self) -> Phase {
        self.client.phase(self.has_consumed)
    }

    pub(super) const fn awaits_response(&self) -> bool {
        !matches!(self.step, Step::Waiting | Step::Consuming | Step::Cancelled)
    }

    pub(super) fn problem(&self) -> Option<&'static str> {
        (self.idle_rounds > IDLE_ROUNDS_MAX).then_some("the source queue is not empty, but delivers nothing; it may be a stream, or have another active consumer")
    }

    /// Whether the broker may hold messages for it.
    pub(super) fn may_hold_messages(&self) -> bool {
        self.has_consumed || self.step == Step::Subscribing
    }

    pub(super) fn handle(
        &mut self,
        turn: Turn,
        rules: &Rules,
        progress: &mut Progress,
        event: Event<'_>,
    ) -> Result {
        self.active_ms = turn.now_ms;
        match (&mut self.step, event) {
            (Step::Lookup(lookup), event) => {
                let queue = rules.source.queue.as_deref().or(Some(""));
                if let Some(found) = lookup.step(&mut self.client, &rules.source, queue, event)? {
                    self.subscribe(turn.now_ms, rules, progress, &found)?;
                }
            }
            (_, event @ Event::Refused(..)) => return Err(event.into_error()),
            (Step::ClosingChannel, Event::Method(Method::ChannelCloseOk)) if self.is_leaving => {
                self.client.close()
            }
            (Step::ClosingChannel, Event::Method(Method::ChannelCloseOk)) => {
                self.client.send(&Method::ChannelOpen);
                self.step = Step::Lookup(Lookup::Channel);
            }
            (Step::ClosingChannel, _)
            | (Step::Subscribing, Event::Method(Method::QueueBindOk | Method::BasicQosOk)) => {}
            (Step::Subscribing, Event::Method(Method::BasicConsumeOk { .. })) => {
                (self.step, self.has_consumed) = (Step::Consuming, true)
            }
            (Step::Consuming, Event::Method(Method::QueueDeclareOk { .. } | Method::BasicQosOk)) => {
                self.probe = Probe::Answered
            }
            (Step::Cancelling, Event::Method(Method::BasicCancelOk { .. })) => self.step = Step::Cancelled,
            (Step::Consuming | Step::Cancelling | Step::Cancelled, Event::Message(Some(tag), message)) => {
                self.idle_rounds = 0;
                take(turn, rules, progress, tag, message);
            }
            // Reconnecting would return the message again and again, until the source drops it at its delivery limit.
            (_, Event::Oversized(bytes)) => {
                let cause = format!(
                    "the source has a message of {bytes} bytes; raise millrace.amqp.message.max.bytes or remove it, and restart the shovel"
                );
                progress.outcome.get_or_insert(Outcome::Halted(cause));
            }
            (_, Event::Method(Method::BasicCancel { .. })) => {
                return Err("the source queue was deleted, or is unavailable".to_owned());
            }
            (_, event) => return Err(event.into_error()),
        }
        Ok(())
    }

    fn subscribe(&mut self, now_ms: u64, rules: &Rules, progress: &mut Progress, found: &Found) -> Result {
        let noticed_ms =
            self.opened_ms + TIMEOUTS_UNTIL_NOTICED * 1000 * u64::from(self.client.liveness.period_s);
        (self.step, self.may_look_up) = (Step::Waiting, found.messages.is_some());
        if progress.has_predecessor
            && found.consumers > 0
            && now_ms < noticed_ms
            && !planted(Mutant::OvertakesPredecessor)
        {
            return Ok(());
        }
        (progress.has_predecessor, progress.shares_queue) = (false, found.consumers > 0);
        if matches!(rules.until, Until::Empty | Until::QueueLength) {
            let messages = found
                .messages
                .ok_or("the user may not read the length of the source queue; grant it configure")?;
            if messages == 0 && self.has_consumed {
                progress.remaining = Some(0);
            } else if rules.until == Until::QueueLength && !self.has_consumed {
                progress.remaining = Some(messages).filter(|count| *count > 0);
            }
        }
        let prefetch_count =
            progress.remaining.and_then(|it| u16::try_from(it).ok()).unwrap_or(u16::MAX).min(rules.prefetch);
        if prefetch_count == 0 {
            return Ok(());
        }
        let (queue, arguments) = (&*found.queue, TableBuf::new(&rules.consumer_arguments));
        if let Some(exchange) = &rules.source.exchange {
            let routing_key = rules.source.key.as_deref().unwrap_or_default();
            self.client.send(&Method::QueueBind {
                queue,
                exchange,
                routing_key,
                nowait: false,
                arguments: TableView::default(),
            });
        }
        self.client.send(&Method::BasicQos { prefetch_size: 0, prefetch_count, global: false });
        let (consumer_tag, arguments) = (CONSUMER_TAG, arguments.view());
        self.client.send(&Method::BasicConsume {
            queue,
            consumer_tag,
            no_local: false,
            no_ack: false,
            exclusive: false,
            nowait: false,
            arguments,
        });
        (self.step, self.idle_rounds) = (Step::Subscribing, self.idle_rounds.saturating_add(1));
        Ok(())
    }

    /// Acknowledge what the target has confirmed, and take the steps that no frame triggers.
    pub(super) fn advance(&mut self, turn: Turn, rules: &Rules, progress: &mut Progress) {
        if !self.client.is_writable() || self.is_leaving {
            return;
        }
        let is_idle = turn.now_ms >= self.active_ms + PAUSE_MS && progress.window.count() == 0;
        let has_enough = turn.is_stopping || !progress.wants_messages();
        // A successor starts once the consumer is gone, so the cancel waits for the confirms. The acknowledgements wait for the cancel,
        // or the broker would send further messages.
        if self.step == Step::Consuming
            && has_enough
            && (progress.window.confirmed_tags().count() < progress.window.count()
                || self.awaits_deliveries(turn, rules, progress)
                || self.awaits_probe(turn, rules))
        {
            return;
        }
        if self.step == Step::Consuming && (has_enough || (is_idle && rules.ends_when_empty())) {
            self.client.send(&Method::BasicCancel { consumer_tag: CONSUMER_TAG, nowait: false });
            self.step = Step::Cancelling;
        }
        // While messages flow, no acknowledgement lets in more than are wanted. RabbitMQ can put those back out of order.
        let is_flowing = self.step == Step::Consuming && turn.now_ms < self.active_ms + PAUSE_MS;
        let limit = progress
            .remaining
            .filter(|_| is_flowing)
            .map_or(u64::MAX, |it| it.saturating_sub(rules.prefetch.into()));
        let tags = std::iter::from_fn(|| progress.window.next_acknowledgement());
        if let Some((count, tag)) = (1..=limit).zip(tags).last() {
            self.client.send(&Method::BasicAck { tag, multiple: true });
            (progress.remaining, self.active_ms) =
                (progress.remaining.map(|it| it.saturating_sub(count)), turn.now_ms);
        }
        if progress.remaining == Some(0) {
            progress.outcome.get_or_insert(Outcome::Complete);
        }
        match self.step {
            Step::Waiting if is_idle && !has_enough => {
                self.client.declare(rules.source.queue.as_deref().unwrap_or_default(), None);
                self.step = Step::Lookup(Lookup::Probe);
            }
            Step::Cancelled if is_idle && !has_enough => self.close_channel(),
            _ => {}
        }
    }

    /// Whether a stop should let the prefetch window fill first. RabbitMQ returns the deliveries that a cancel overtakes, and a quorum
    /// queue counts that toward its delivery limit.
    fn awaits_deliveries(&mut self, turn: Turn, rules: &Rules, progress: &Progress) -> bool {
        turn.is_stopping
            && self.probe == Probe::Unsent
            && turn.now_ms < *self.stopping_since_ms.get_or_insert(turn.now_ms) + STOP_WAIT_MS
            && turn.now_ms < self.active_ms + PAUSE_MS
            && progress.wants_messages()
            && progress.window.count() < rules.prefetch.into()
    }

    /// Whether a stop waits for a sign that deliveries still arrive. If the network held one back, the successor would pass it after the
    /// cancel. Without an answer the channel is closed instead, which returns that message as the consumer ends.
    ///
    /// A passive declaration reaches the queue's leader, while the connection's broker answers `basic.qos` alone.
    fn awaits_probe(&mut self, turn: Turn, rules: &Rules) -> bool {
        if turn.is_stopping && self.probe == Probe::Unsent {
            if let Some(queue) = rules.source.queue.as_deref().filter(|_| self.may_look_up) {
                self.client.declare(queue, None);
            } else {
                let prefetch_count = rules.prefetch;
                self.client.send(&Method::BasicQos { prefetch_size: 0, prefetch_count, global: false });
            }
            self.probe = Probe::Sent;
        }
        self.probe == Probe::Sent
    }

    /// Whether its consumer is about to be cancelled, so that deliveries may still be on their way.
    pub(super) fn is_cancelling(&self, turn: Turn) -> bool {
        self.step == Step::Cancelling
            || (turn.is_stopping && matches!(self.step, Step::Subscribing | Step::Consuming))
    }

    /// Close the channel, whose `close-ok` shows that the broker has the acknowledgements, and then the connection.
    pub(super) fn leave(&mut self, progress: &Progress) {
        if std::mem::replace(&mut self.is_leaving, true) {
            return;
        }
        match self.step {
            Step::Consuming | Step::Cancelling | Step::Cancelled => {
                progress
                    .window
                    .confirmed_tags()
                    .for_each(|tag| self.client.send(&Method::BasicAck { tag, multiple: false }));
                self.close_channel();
            }
            Step::ClosingChannel => {}
            _ => self.client.close(),
        }
    }

    pub(super) const fn is_leaving(&self) -> bool {
        self.is_leaving
    }

    /// With this code, Millrace does not count the returned messages toward their delivery limit. RabbitMQ ignores it.
    fn close_channel(&mut self) {
        let code = Code::ConnectionForced as u16;
        self.client.send(&Method::ChannelClose { code, text: b"", class: 0, method: 0 });
        self.step = Step::ClosingChannel;
    }
}

/// Address a delivery to the target. One that is not wanted stays unacknowledged, and returns to its queue with the channel's close.
fn take(turn: Turn, rules: &Rules, progress: &mut Progress, tag: u64, mut message: Message) {
    if !progress.wants_messages() {
        return;
    }
    for (field, replacement) in
        [&mut message.exchange, &mut message.key].into_iter().zip(rules.target.address())
    {
        replacement.inspect(|it| it.as_bytes().clone_into(field));
    }
    if let Some(properties) =
        rules.rewrite.apply(&message.properties, rules.target.queue.is_some(), turn.unix_ms)
    {
        message.properties = properties;
    }
    let bytes = message.exchange.len() + message.key.len() + message.properties.len() + message.body.len();
    progress.window.push(Some(message), bytes, Some(tag));
}
