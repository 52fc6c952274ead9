//! `loadgen amqp`: one publisher and one consumer of an existing queue, on a connection each.
//!
//! A message that is nacked, lost, early, out of order or repeated without the redelivered flag fails the run.

use std::num::NonZeroU64;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use bytes::Buf;
use clap::{Args, value_parser};
use hdrhistogram::Histogram;
use serde::Serialize;

use super::Target;
use super::connection::Connection;
use super::flow::{Delivery, Seen, Template};
use super::frame::Field::{Long, LongLong, Octet, Short, Text};
use super::frame::{self, EMPTY_TABLE, Frame, RESERVED};
use crate::clock::{Clock, Nanos, SECOND, seconds};
use crate::messaging::socket::{SEND_BYTES, Socket, exchange};
use crate::messaging::{Counts, Figures, Flow, Side, Stamp, TICK, Timing};

const NO_ACK: u8 = 2;

/// Options of `amqp`.
#[derive(Debug, Args)]
pub(crate) struct Options {
    #[command(flatten)]
    target: Target,
    /// The queue, which is also the routing key. It must exist, and be empty unless only consuming.
    #[arg(long, default_value = "loadgen")]
    queue: String,
    /// The exchange to publish to.
    #[arg(long, default_value = "")]
    exchange: String,
    /// Run only one side.
    #[arg(long)]
    only: Option<Side>,
    /// Bytes in each body.
    #[arg(long, default_value_t = 1000, value_parser = value_parser!(u32).range(16..=1 << 27))]
    size: u32,
    /// The limit on unconfirmed messages. With 0, messages are transient and not confirmed.
    #[arg(long, default_value_t = 1000)]
    confirms: u64,
    /// The consumer's prefetch count. With 0, it does not acknowledge.
    #[arg(long, default_value_t = 1000)]
    prefetch: u16,
    /// Acknowledge this many deliveries with one frame.
    #[arg(long, default_value = "1")]
    ack_every: NonZeroU64,
    /// How many messages an unpaced publisher may be ahead of the consumer.
    #[arg(long, default_value = "20000")]
    backlog: NonZeroU64,
    /// Messages per second. Latency counts from the intended time of each publish.
    #[arg(long)]
    rate: Option<NonZeroU64>,
    /// Give each message a random x-delay between half of this and this. Latency then counts from the due time.
    #[arg(long, default_value_t = 0, value_parser = value_parser!(u32).range(..1 << 31))]
    delay_ms: u32,
    /// Publish one in this many messages with the routing key QUEUE.cold, and do not consume those.
    #[arg(long)]
    cold_every: Option<NonZeroU64>,
    #[command(flatten)]
    timing: Timing,
}

#[derive(Serialize)]
struct Report {
    #[serde(flatten)]
    figures: Figures,
    longest_pause_ms: f64,
    redelivered: u64,
}

struct Load<'a> {
    options: &'a Options,
    started: Nanos,
    /// The number of messages after which the run ends.
    limit: u64,
    hot: Template,
    cold: Template,
    confirmed: Seen,
    received: Seen,
    delivery: Delivery,
    redelivered: u64,
    last_delivery: Nanos,
    longest_pause: Nanos,
    latencies: Histogram<u64>,
}

/// Run the load and return its report.
pub(crate) fn run(options: &Options) -> Result<String> {
    let (connections, clock) = (connect(options)?, Clock::new());
    let mut run = Run { load: Load::new(options, clock.now())?, connections };
    let figures = options.timing.measure(&mut run, clock, &options.target.broker_pid, options.delay_ms)?;
    run.connections.iter_mut().try_for_each(Connection::close)?;
    let (longest_pause_ms, redelivered) = (1e3 * seconds(run.load.longest_pause), run.load.redelivered);
    Ok(serde_json::to_string(&Report { figures, longest_pause_ms, redelivered })?)
}

struct Run<'a> {
    load: Load<'a>,
    connections: [Connection; 2],
}

impl Flow for Run<'_> {
    fn advance(&mut self, clock: Clock, limit: u64) -> Result<Counts> {
        let Self { load, connections } = self;
        load.limit = limit;
        let wait = load.publish(&mut connections[0].socket, clock)?;
        exchange(connections, Duration::from_nanos(wait))?;
        let now = clock.now();
        load.read_confirms(&mut connections[0])?;
        load.read_deliveries(&mut connections[1], now)?;
        Ok(Counts { published: load.published(), completed: load.completed() })
    }

    fn end_warmup(&mut self) {
        self.load.latencies.reset();
        self.load.longest_pause = 0;
    }

    fn latency(&self, quantile: f64) -> Nanos {
        self.load.latencies.value_at_quantile(quantile)
    }
}

/// The publisher's connection and the consumer's.
fn connect(options: &Options) -> Result<[Connection; 2]> {
    let Options { prefetch, ack_every, .. } = *options;
    ensure!(prefetch == 0 || ack_every.get() <= prefetch.into(), "--ack-every must not exceed --prefetch");
    let (mut publisher, mut consumer) =
        (Connection::open(&options.target)?, Connection::open(&options.target)?);
    if options.confirms > 0 {
        publisher.call(frame::CONFIRM_SELECT, &[Octet(0)])?;
    }
    if options.only != Some(Side::Publish) {
        consumer.call(frame::QOS, &[Long(0), Short(prefetch), Octet(0)])?;
        let flags = Octet(if prefetch == 0 { NO_ACK } else { 0 });
        consumer.send(frame::CONSUME, &[RESERVED, Text(&options.queue), Text(""), flags, EMPTY_TABLE])?;
    }
    Ok([publisher, consumer])
}

impl<'a> Load<'a> {
    fn new(options: &'a Options, started: Nanos) -> Result<Self> {
        let template = |key: &str| {
            Template::new(&options.exchange, key, options.size, options.confirms > 0, options.delay_ms > 0)
        };
        Ok(Self {
            options,
            started,
            limit: u64::MAX,
            hot: template(&options.queue)?,
            cold: template(&format!("{}.cold", options.queue))?,
            confirmed: Seen::default(),
            received: Seen::default(),
            delivery: Delivery::default(),
            redelivered: 0,
            last_delivery: started,
            longest_pause: 0,
            latencies: Histogram::new(3)?,
        })
    }

    fn published(&self) -> u64 {
        self.hot.count + self.cold.count
    }

    /// The messages that are both confirmed and received, as far as this run does those.
    fn completed(&self) -> u64 {
        let confirmed = if self.options.confirms > 0 { self.confirmed.count() } else { self.published() };
        match self.options.only {
            Some(Side::Publish) => confirmed,
            Some(Side::Consume) => self.received.count(),
            None => confirmed.min(self.received.count() + self.cold.count),
        }
    }

    /// When the next message is to be published, unless a limit holds it back.
    fn next_publish(&self, now: Nanos) -> Option<Nanos> {
        let (options, published) = (self.options, self.published());
        let is_window_full =
            options.confirms > 0 && published.saturating_sub(self.confirmed.count()) >= options.confirms;
        if options.only == Some(Side::Consume) || published >= self.limit || is_window_full {
            return None;
        }
        match options.rate {
            Some(rate) => Some(self.started + published * SECOND / rate),
            None => (published.saturating_sub(self.completed()) < options.backlog.get()).then_some(now),
        }
    }

    /// Send what is due, and return how long to wait.
    fn publish(&mut self, publisher: &mut Socket, clock: Clock) -> Result<Nanos> {
        let Options { cold_every, delay_ms, .. } = *self.options;
        let now = clock.now();
        while publisher.output.len() < SEND_BYTES
            && let Some(time) = self.next_publish(now).filter(|&time| time <= now)
        {
            let is_cold = cold_every.is_some_and(|every| self.published() % every == 0);
            let template = if is_cold { &mut self.cold } else { &mut self.hot };
            template.put(&mut publisher.output, time, fastrand::u32(delay_ms / 2..=delay_ms));
        }
        publisher.flush()?;
        let next = self.next_publish(now).filter(|_| publisher.output.is_empty());
        Ok(next.map_or(TICK, |time| time.saturating_sub(clock.now()).min(TICK)))
    }

    fn read_confirms(&mut self, publisher: &mut Connection) -> Result<()> {
        while let Some(frame) = publisher.next_frame()? {
            match frame {
                Frame::Method(frame::ACK, mut fields) => {
                    let (tag, multiple) = (fields.try_get_u64()?, fields.try_get_u8()? != 0);
                    let is_new = tag <= self.published() && self.confirmed.add(tag, multiple);
                    ensure!(is_new, "the broker confirmed message {tag}, which is not outstanding");
                }
                Frame::Method(frame::NACK, _) => bail!("the broker nacked a message"),
                _ => {}
            }
        }
        Ok(())
    }

    fn read_deliveries(&mut self, consumer: &mut Connection, now: Nanos) -> Result<()> {
        let Options { prefetch, ack_every, .. } = *self.options;
        while let Some(frame) = consumer.next_frame()? {
            let Some(stamp) = self.delivery.add(frame)? else { continue };
            self.count_delivery(stamp, now).with_context(|| format!("message {}", stamp.number))?;
            let is_last = self.received.count() + self.cold.count >= self.limit;
            if prefetch > 0 && (self.delivery.tag % ack_every == 0 || is_last) {
                consumer
                    .send(frame::ACK, &[LongLong(self.delivery.tag), Octet((ack_every.get() > 1).into())])?;
            }
        }
        Ok(())
    }

    fn count_delivery(&mut self, Stamp { number, due }: Stamp, now: Nanos) -> Result<()> {
        let is_new = self.received.add(number, false);
        self.redelivered += u64::from(self.delivery.is_redelivered);
        ensure!(is_new || self.delivery.is_redelivered, "it arrived twice");
        let may_overtake = self.options.delay_ms > 0 || self.redelivered > 0;
        ensure!(
            may_overtake || number == self.received.count(),
            "expected message {}",
            self.received.count()
        );
        self.latencies.record(now.checked_sub(due).context("it arrived before it was due")?)?;
        self.longest_pause = self.longest_pause.max(now - std::mem::replace(&mut self.last_delivery, now));
        Ok(())
    }
}
