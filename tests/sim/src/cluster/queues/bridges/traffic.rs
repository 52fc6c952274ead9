//! What the sources have sent and the sinks have seen, and the invariants over it. Times are in nanoseconds unless named otherwise.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use queue_types::QueueHeaders;
use runtime::sync::Notify;

use super::layout::FED;
use super::{DEAD_LETTERS, DUE, EVENTS, JOBS, SCHEDULE, Sink, Source};
use crate::cluster::clients::{ACCEPT, Client, REJECT};
use crate::cluster::oracle::{Broken, Promise};
use crate::cluster::plan::{Item, Plan};
use crate::cluster::queues::report;

pub(super) const MS: u64 = 1_000_000;
const DEAD: Sink = Sink::Topic(DEAD_LETTERS);

/// The messages of a run, by number.
#[derive(Default)]
pub(crate) struct Traffic {
    pub(super) messages: Vec<Message>,
    sinks: BTreeSet<Sink>,
    keys: u32,
    /// How often a log has lost records.
    losses: u32,
    /// The newest message without delay or TTL that each sink has seen of each key.
    newest: BTreeMap<(Sink, u32), usize>,
    /// Ends the sinks.
    pub(super) over: Rc<Notify>,
}

#[derive(Debug, Clone)]
pub(super) struct Message {
    pub(super) number: usize,
    pub(super) source: Source,
    /// Names its MQTT topic, routing key and record key. Messages with one key keep their order.
    pub(super) key: u32,
    pub(super) delay_ms: u64,
    pub(super) ttl_ms: Option<u64>,
    pub(super) priority: u8,
    pub(super) retain: bool,
    pub(super) sent_at: u64,
    /// How often an MQTT client has sent it again.
    pub(super) resends: u32,
    pub(super) fate: Fate,
    /// It was sent before a log lost records, so no invariant applies to it.
    pub(super) is_excused: bool,
    pub(super) share: ShareHistory,
    seen: BTreeMap<Sink, Seen>,
}

/// What its source knows of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fate {
    Unknown,
    Confirmed(u64),
    /// Its transaction is open or aborted, it was cancelled, or it is a will that was withdrawn.
    Withheld,
}

/// What the members of the share group have done with a record.
#[derive(Debug, Clone, Default)]
pub(super) struct ShareHistory {
    pub(super) sent_acks: BTreeSet<i8>,
    /// When the first acceptance or rejection was confirmed.
    pub(super) settled_at: Option<u64>,
    /// Those confirmed before their lock could expire. A later one proves only that the record is finished:
    /// as in Kafka, an acknowledgement below the start offset succeeds and has no effect.
    pub(super) applied_acks: BTreeSet<i8>,
}

#[derive(Debug, Clone, Copy)]
struct Seen {
    first_at: u64,
    copies: u32,
}

/// A message at a sink.
#[derive(Debug, Clone, Copy)]
pub(super) struct Arrival {
    pub(super) sink: Sink,
    /// The broker cannot have begun the delivery before this.
    pub(super) asked_at: u64,
    /// The protocol allows it to be a repeat.
    pub(super) may_repeat: bool,
}

/// A key that no other source uses.
pub(super) fn new_key(client: &Client) -> u32 {
    let mut traffic = client.stage.traffic.borrow_mut();
    traffic.keys += 1;
    traffic.keys
}

/// How often a log has lost records. What a client has learned before the last time may be wrong.
pub(super) fn losses(client: &Client) -> u32 {
    client.stage.traffic.borrow().losses
}

/// Draw a message that is about to be sent. `adapt` limits it to what its protocol can express.
pub(super) fn draw(
    client: &mut Client,
    source: Source,
    key: u32,
    adapt: impl FnOnce(&mut Message),
) -> Message {
    let (sent_at, rng, mut traffic) = (client.now(), &mut client.rng, client.stage.traffic.borrow_mut());
    // A run ends sooner if its last delays are short.
    let ms_max = if client.stage.is_healed() { 100 } else { 1_500 };
    let mut message = Message {
        number: traffic.count(),
        source,
        key,
        delay_ms: if rng.u8(0..3) == 0 { rng.u64(1..ms_max) } else { 0 },
        ttl_ms: (rng.u8(0..5) == 0).then(|| rng.u64(1..1_500)),
        priority: if matches!(source, Source::Kafka { topic: JOBS, .. }) { rng.u8(0..3) } else { 0 },
        retain: false,
        sent_at,
        resends: 0,
        fate: Fate::Unknown,
        is_excused: false,
        share: ShareHistory::default(),
        seen: BTreeMap::new(),
    };
    adapt(&mut message);
    client
        .stage
        .oracle
        .tell(|| format!("{} sends {} with key {key}, {:?}", client.name, message.number, message.headers()));
    traffic.messages.push(message.clone());
    message
}

/// Record a fact about a message.
pub(super) fn update(client: &Client, number: usize, change: impl FnOnce(&mut Message)) {
    let message = &mut client.stage.traffic.borrow_mut().messages[number];
    change(message);
    report(&client.stage, message.check());
}

pub(super) fn confirm(client: &Client, number: usize) {
    client.stage.oracle.tell(|| format!("{}: {number} is confirmed", client.name));
    update(client, number, |it| it.fate = Fate::Confirmed(client.now()));
    client.stage.oracle.promises.give(Promise::Records);
}

/// The message with this body.
pub(super) fn identify(client: &Client, body: &[u8]) -> Message {
    let traffic = client.stage.traffic.borrow();
    let message = body.first_chunk().and_then(|number| traffic.messages.get(usize::from_le_bytes(*number)));
    message.filter(|it| it.body() == body).expect("only published bodies are delivered").clone()
}

impl Arrival {
    pub(super) fn record(self, client: &Client, number: usize) {
        client.stage.oracle.tell(|| format!("{} gets {number}: {self:?}", client.name));
        let checked = client.stage.traffic.borrow_mut().add(client, number, self);
        report(
            &client.stage,
            checked
                .map_err(|it| Broken { what: format!("at {}, {self:?}: {}", client.now(), it.what), ..it }),
        );
    }
}

impl Traffic {
    pub(crate) fn new(plan: &Plan) -> Self {
        let sink_of = |item: &Item| if let Item::Sink(sink) = item { Some(*sink) } else { None };
        Self { sinks: plan.items.values().filter_map(sink_of).collect(), ..Self::default() }
    }

    pub(crate) const fn count(&self) -> usize {
        self.messages.len()
    }

    /// A log is about to lose records.
    pub(in crate::cluster::queues) fn excuse_all(&mut self) {
        self.losses += 1;
        self.messages.iter_mut().for_each(|it| it.is_excused = true);
    }

    fn add(&mut self, client: &Client, number: usize, arrival: Arrival) -> Result<(), Broken> {
        let (message, sink) = (&mut self.messages[number], arrival.sink);
        let is_first = !message.seen.contains_key(&sink);
        let seen = message.seen.entry(sink).or_insert(Seen { first_at: client.now(), copies: 0 });
        seen.copies += u32::from(!arrival.may_repeat);
        let (copies, message) = (seen.copies, &self.messages[number]);
        let duplicates = if message.source == (Source::Mqtt { qos: 1 }) { message.resends } else { 0 };
        message.require("routing", message.goes_to(sink))?;
        message.require("exactly once", copies <= 1 + duplicates)?;
        message.check()?;
        if is_first && message.is_plain() && matches!(sink, Sink::Session { .. } | Sink::Topic(EVENTS | DUE))
        {
            message.require("order", self.newest.insert((sink, message.key), number) < Some(number))?;
        }
        if sink == Sink::ShareGroup {
            message
                .require("acks are final", message.share.settled_at.is_none_or(|at| arrival.asked_at < at))?;
            message.require("priority", arrival.may_repeat || !self.was_overtaken(message, arrival))?;
        }
        self.check_time(client, number, arrival)
    }

    /// Whether a record of lower priority, from the same batch or a later one, was delivered while this one was available.
    fn was_overtaken(&self, message: &Message, Arrival { sink, asked_at, .. }: Arrival) -> bool {
        let mut lower = self.messages.iter().filter(|it| {
            it.key == message.key && it.sent_at >= message.sent_at && it.priority < message.priority
        });
        message.is_plain() && lower.any(|it| it.seen.get(&sink).is_some_and(|seen| seen.first_at < asked_at))
    }

    fn check_time(
        &self,
        client: &Client,
        number: usize,
        Arrival { sink, asked_at, .. }: Arrival,
    ) -> Result<(), Broken> {
        let (message, clocks) = (&self.messages[number], &client.stage.ledger.borrow().clocks);
        let is_record = matches!(message.source, Source::Kafka { .. });
        let is_shifted = clocks.are_timers_shifted || (is_record && clocks.are_records_shifted);
        // A record's delay counts from its timestamp, in whole milliseconds.
        let due_at = message.sent_at + message.delay_ms * MS - if is_record { MS } else { 0 };
        let ignores_delay = sink == Sink::Topic(EVENTS) && (is_record || message.source == Source::Amqp);
        message.require("nothing is early", is_shifted || ignores_delay || client.now() >= due_at)?;
        let (Some(ttl_ms), Fate::Confirmed(confirmed_at)) = (message.ttl_ms, message.fate) else {
            return Ok(());
        };
        // The leader of a share-partition checks the timestamp again at each delivery.
        let may_be_late =
            if sink == Sink::ShareGroup { clocks.was_any_behind() } else { clocks.has_stepped() };
        // A copy from an abandoned connection may reach the broker after the confirmation.
        let is_exempt = may_be_late || message.resends > 0 || matches!(sink, Sink::Topic(_));
        let expires_at =
            if is_record { message.sent_at } else { confirmed_at } + (message.delay_ms + ttl_ms + 2) * MS;
        message.require("nothing expired is taken", is_exempt || asked_at <= expires_at)
    }

    /// Every confirmed message has reached each of its sinks, unless it could expire.
    pub(super) fn check_complete(&self) -> Result<(), Broken> {
        for message in self.messages.iter().filter(|it| it.is_confirmed() && !it.is_excused) {
            let is_owed = |sink: Sink| match sink {
                DEAD => self.sinks.contains(&Sink::ShareGroup) && message.must_be_dead(),
                Sink::ShareGroup if message.seen.contains_key(&DEAD) => false,
                Sink::Topic(DUE) => true,
                _ => message.ttl_ms.is_none(),
            };
            let mut owed = self.sinks.iter().filter(|sink| message.goes_to(**sink) && is_owed(**sink));
            if let Some(sink) = owed.find(|sink| !message.seen.contains_key(sink)) {
                return Err(Broken {
                    invariant: "nothing is lost",
                    what: format!("{sink:?} lacks {message:?}"),
                });
            }
        }
        Ok(())
    }
}

impl Message {
    /// Its number, repeated. A few bodies are larger than a batch of a store.
    pub(super) fn body(&self) -> Vec<u8> {
        self.number.to_le_bytes().repeat(if self.number % 61 == 7 && !self.retain { 2_500 } else { 2 })
    }

    pub(super) fn routing_key(&self) -> String {
        format!("data.{}", self.key)
    }

    pub(super) fn mqtt_topic(&self) -> String {
        format!("data/{}", self.key)
    }

    pub(super) fn headers(&self) -> Vec<(&'static str, String)> {
        let all = [
            (QueueHeaders::DELAY, self.delay_ms),
            (QueueHeaders::TTL, self.ttl_ms.unwrap_or(0)),
            (QueueHeaders::PRIORITY, self.priority.into()),
        ];
        all.into_iter()
            .filter(|(_, value)| *value > 0)
            .map(|(name, value)| (name, value.to_string()))
            .collect()
    }

    pub(super) const fn is_plain(&self) -> bool {
        self.delay_ms == 0 && self.ttl_ms.is_none()
    }

    pub(super) const fn is_confirmed(&self) -> bool {
        matches!(self.fate, Fate::Confirmed(_))
    }

    pub(super) fn goes_to(&self, sink: Sink) -> bool {
        let topic = if let Source::Kafka { topic, .. } = self.source { topic } else { EVENTS };
        match sink {
            Sink::Topic(DUE) => topic == SCHEDULE,
            Sink::ShareGroup | DEAD | Sink::Queue(FED) => topic == JOBS,
            _ => topic == EVENTS,
        }
    }

    fn must_be_dead(&self) -> bool {
        !self.share.sent_acks.contains(&ACCEPT) || self.share.applied_acks.contains(&REJECT)
    }

    /// The invariants that hold in whatever order clients learn the facts.
    fn check(&self) -> Result<(), Broken> {
        // Topics are read uncommitted.
        let is_origin =
            |sink: &Sink| matches!(self.source, Source::Kafka { topic, .. } if *sink == Sink::Topic(topic));
        self.require(
            "withheld messages are absent",
            self.fate != Fate::Withheld || self.seen.keys().all(is_origin),
        )?;
        let is_accepted = self.share.applied_acks.contains(&ACCEPT);
        self.require("dead letters have a cause", !(is_accepted && self.seen.contains_key(&DEAD)))
    }

    pub(super) fn require(&self, invariant: &'static str, holds: bool) -> Result<(), Broken> {
        if holds || self.is_excused { Ok(()) } else { Err(Broken { invariant, what: format!("{self:?}") }) }
    }
}
