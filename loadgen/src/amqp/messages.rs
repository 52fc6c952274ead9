//! `loadgen amqp`: one publisher and one consumer of an existing queue, on a connection each.
//!
//! A message that is nacked, lost, early, out of order or repeated without the redelivered flag fails the run.

use std::num::NonZeroU64;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use bytes::Buf;
use clap::{Args, ValueEnum, value_parser};
use hdrhistogram::Histogram;
use serde::Serialize;

use super::connection::{Connection, TIMEOUT, exchange};
use super::flow::{Delivery, Seen, Stamp, Template};
use super::frame::Field::{Long, LongLong, Octet, Short, Text};
use super::frame::{self, EMPTY_TABLE, Frame, RESERVED};
use super::{Sample, Target, Throughput};
use crate::clock::{Clock, Nanos, SECOND, nanos, seconds};

/// The publisher stops filling its buffer at this size.
const SEND_BYTES: usize = 128 * 1024;
/// The longest wait, so that the measurement starts and ends on time.
const TICK: Nanos = SECOND / 100;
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
    /// Seconds before the measurement.
    #[arg(long, default_value_t = 0.0)]
    warmup: f64,
    /// Seconds of the measurement.
    #[arg(long, default_value_t = 10.0)]
    duration: f64,
    /// Measure this many messages instead of a duration.
    #[arg(long, conflicts_with_all = ["warmup", "duration"])]
    messages: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, ValueEnum)]
enum Side {
    Publish,
    Consume,
}

#[derive(Serialize)]
struct Report {
    #[serde(flatten)]
    throughput: Throughput,
    p50_ms: f64,
    p99_ms: f64,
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
    let (mut connections, clock) = (connect(options)?, Clock::new());
    let mut load = Load::new(options, clock.now())?;
    let after =
        |seconds| Duration::try_from_secs_f64(seconds).map(|it| clock.now().saturating_add(nanos(it)));
    load.run_until(&mut connections, clock, after(options.warmup)?)?;
    load.latencies.reset();
    load.longest_pause = 0;
    let start = Sample::take(&options.target, clock.now(), load.completed())?;
    let end = if options.messages.is_some() { Nanos::MAX } else { after(options.duration)? };
    load.run_until(&mut connections, clock, end)?;
    let throughput = Sample::take(&options.target, clock.now(), load.completed())?.since(&start);
    // The messages that are still on their way count toward latency, but not toward throughput.
    load.limit = load.published();
    load.run_until(&mut connections, clock, Nanos::MAX)?;
    connections.iter_mut().try_for_each(Connection::close)?;
    let [p50_ms, p99_ms] = [0.5, 0.99].map(|it| 1e3 * seconds(load.latencies.value_at_quantile(it)));
    let (longest_pause_ms, redelivered) = (1e3 * seconds(load.longest_pause), load.redelivered);
    Ok(serde_json::to_string(&Report { throughput, p50_ms, p99_ms, longest_pause_ms, redelivered })?)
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
            limit: options.messages.unwrap_or(u64::MAX),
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

    fn run_until(&mut self, connections: &mut [Connection; 2], clock: Clock, end: Nanos) -> Result<()> {
        let timeout = nanos(TIMEOUT + Duration::from_millis(self.options.delay_ms.into()));
        let mut last_progress = clock.now();
        while self.completed() < self.limit && clock.now() < end {
            let before = self.completed();
            let wait = self.publish(&mut connections[0], clock)?;
            exchange(connections, Duration::from_nanos(wait))?;
            let now = clock.now();
            self.read_confirms(&mut connections[0])?;
            self.read_deliveries(&mut connections[1], now)?;
            if self.completed() > before {
                last_progress = now;
            }
            let counts = [self.published(), self.confirmed.count(), self.received.count()];
            ensure!(now - last_progress < timeout, "no progress; published, confirmed, received: {counts:?}");
        }
        Ok(())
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
    fn publish(&mut self, publisher: &mut Connection, clock: Clock) -> Result<Nanos> {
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
