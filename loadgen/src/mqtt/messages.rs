//! `loadgen mqtt`: one publisher, and subscribers that each get all its messages. The rate counts publishes.
//!
//! A message that is lost, repeated or out of order fails the run, also at quality of service 0.

use std::num::NonZeroU64;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use bytes::Buf;
use clap::{Args, value_parser};
use hdrhistogram::Histogram;

use super::packet::{self, PUBACK, PUBCOMP, PUBLISH, PUBREC, PUBREL};
use super::{Dialer, Target};
use crate::clock::{Clock, Nanos, SECOND, nanos, seconds};
use crate::messaging::socket::{SEND_BYTES, Socket, TIMEOUT, exchange};
use crate::messaging::{Counts, Flow, Stamp, TICK, Timing};

/// Options of `mqtt`.
#[derive(Debug, Args)]
pub(crate) struct Options {
    #[command(flatten)]
    traffic: Traffic,
    #[command(flatten)]
    timing: Timing,
}

#[derive(Debug, Args)]
struct Traffic {
    #[command(flatten)]
    target: Target,
    /// How many subscribers there are.
    #[arg(long, default_value_t = 1)]
    subscribers: u16,
    /// Bytes in each payload.
    #[arg(long, default_value_t = 100, value_parser = value_parser!(u32).range(16..=1 << 27))]
    size: u32,
    /// How far the publisher may be ahead of its acknowledgements and of the slowest subscriber.
    #[arg(long, default_value_t = 1000, value_parser = value_parser!(u16).range(1..))]
    window: u16,
    /// Messages per second. Latency counts from the intended time of each publish.
    #[arg(long)]
    rate: Option<NonZeroU64>,
}

struct Load<'a> {
    options: &'a Traffic,
    started: Nanos,
    /// The publisher, then the subscribers.
    sockets: Vec<Socket>,
    /// For each of them, how many messages are acknowledged or received.
    done: Vec<u64>,
    counts: Counts,
    /// The topic name with its length.
    topic: Vec<u8>,
    payload: Vec<u8>,
    latencies: Histogram<u64>,
}

/// Run the load and return its report.
pub(crate) fn run(Options { traffic, timing }: &Options) -> Result<String> {
    let figures = traffic.drive(|load, clock| timing.measure(load, clock, &traffic.target.broker_pid, 0))?;
    Ok(serde_json::to_string(&figures)?)
}

/// Report the latency of 1,000 messages a second while `disturb` runs on another thread.
pub(super) fn bystander(target: &Target, disturb: impl FnOnce() + Send) -> Result<String> {
    let traffic = Traffic {
        target: target.clone(),
        subscribers: 1,
        size: 100,
        window: 900,
        rate: NonZeroU64::new(1000),
    };
    traffic.drive(|load, clock| {
        std::thread::scope(|scope| {
            let disturbing = scope.spawn(disturb);
            while !disturbing.is_finished() {
                load.advance(clock, u64::MAX)?;
            }
            anyhow::Ok(())
        })?;
        let (published, deadline) = (load.counts.published, clock.now() + nanos(TIMEOUT));
        while load.advance(clock, published)?.completed < published {
            ensure!(clock.now() < deadline, "the bystander's messages did not arrive within {TIMEOUT:?}");
        }
        let [p50, p99, max] = [0.5, 0.99, 1.0].map(|it| 1e3 * seconds(load.latency(it)));
        Ok(serde_json::json!({ "p50_ms": p50, "p99_ms": p99, "max_ms": max }).to_string())
    })
}

impl Traffic {
    /// Connect the clients for the time of `work`.
    fn drive<T>(&self, work: impl FnOnce(&mut Load<'_>, Clock) -> Result<T>) -> Result<T> {
        let dialer = Dialer::new(&self.target, SEND_BYTES + self.size as usize);
        let (clients, clock) = (usize::from(self.subscribers) + 1, Clock::new());
        let mut load = Load {
            options: self,
            sockets: dialer.open(0..clients, |number| (number > 0).then(|| format!("{}/+", dialer.name)))?,
            started: clock.now(),
            done: vec![0; clients],
            counts: Counts::default(),
            topic: packet::string(&format!("{}/data", dialer.name))?,
            payload: (0..self.size).map(|_| fastrand::u8(..)).collect(),
            latencies: Histogram::new(3)?,
        };
        let result = work(&mut load, clock)?;
        drop(load);
        dialer.remove_sessions(clients)?;
        Ok(result)
    }
}

impl Load<'_> {
    /// When the next message is to be published, unless a limit holds it back.
    fn next_publish(&self, now: Nanos, limit: u64) -> Option<Nanos> {
        let Counts { published, completed } = self.counts;
        let time = self.options.rate.map_or(now, |rate| self.started + published * SECOND / rate);
        (published < limit.min(completed + u64::from(self.options.window))).then_some(time)
    }

    fn publish(&mut self, due: Nanos) {
        self.counts.published += 1;
        let (number, qos) = (self.counts.published, self.options.target.qos);
        Stamp { number, due }.write(&mut self.payload);
        let id = &packet::id(number)[..if qos == 0 { 0 } else { 2 }];
        packet::put(&mut self.sockets[0].output, PUBLISH | qos << 1, &[&self.topic, id, &self.payload]);
        self.done[0] += u64::from(qos == 0);
    }

    fn read(&mut self, client: usize, now: Nanos) -> Result<()> {
        let (socket, done, qos) =
            (&mut self.sockets[client], &mut self.done[client], self.options.target.qos);
        while let Some((kind, mut body)) = socket.parse(packet::parse)? {
            let reply = match kind {
                PUBACK | PUBCOMP => {
                    *done += 1;
                    ensure!(body == packet::id(*done), "message {done} was acknowledged out of order");
                    None
                }
                PUBREC => Some((PUBREL, body.try_get_u16()?)),
                PUBREL => Some((PUBCOMP, body.try_get_u16()?)),
                _ if kind == PUBLISH | qos << 1 => {
                    body = body.strip_prefix(&self.topic[..]).context("received another topic")?;
                    let id = (qos > 0).then(|| body.try_get_u16()).transpose()?;
                    let Stamp { number, due } = Stamp::read(body)?;
                    *done += 1;
                    ensure!(number == *done, "subscriber {client} expected message {done}, and got {number}");
                    self.latencies.record(now.saturating_sub(due))?;
                    id.map(|id| (if qos == 1 { PUBACK } else { PUBREC }, id))
                }
                _ => bail!("unexpected packet {kind:#04x}"),
            };
            if let Some((kind, id)) = reply {
                packet::put(&mut socket.output, kind, &[&id.to_be_bytes()]);
            }
        }
        Ok(())
    }
}

impl Flow for Load<'_> {
    fn advance(&mut self, clock: Clock, limit: u64) -> Result<Counts> {
        let now = clock.now();
        while self.sockets[0].output.len() < SEND_BYTES
            && let Some(time) = self.next_publish(now, limit).filter(|&time| time <= now)
        {
            self.publish(time);
        }
        self.sockets[0].flush()?;
        let next = self.next_publish(now, limit).filter(|_| self.sockets[0].output.is_empty());
        let wait = next.map_or(TICK, |time| time.saturating_sub(clock.now()).min(TICK));
        exchange(&mut self.sockets, Duration::from_nanos(wait))?;
        let now = clock.now();
        (0..self.sockets.len()).try_for_each(|client| self.read(client, now))?;
        self.counts.completed = self.done.iter().copied().min().unwrap_or(0);
        Ok(self.counts)
    }

    fn end_warmup(&mut self) {
        self.latencies.reset();
    }

    fn latency(&self, quantile: f64) -> Nanos {
        self.latencies.value_at_quantile(quantile)
    }
}
