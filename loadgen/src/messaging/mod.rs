//! What the loads for AMQP, MQTT and share groups have in common: numbered messages, and the phases of a run.

pub(crate) mod fleet;
pub(crate) mod sample;
pub(crate) mod socket;

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::{Buf, BufMut};
use clap::{Args, ValueEnum};
use serde::Serialize;

use self::sample::{Sample, Throughput};
use self::socket::TIMEOUT;
use crate::clock::{Clock, Nanos, SECOND, nanos, seconds};

/// The longest wait, so that the measurement starts and ends on time.
pub(crate) const TICK: Nanos = SECOND / 100;

/// What the first 16 bytes of a body say.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct Stamp {
    /// Counts from 1.
    pub(crate) number: u64,
    /// The intended time of the publish, plus the delay.
    pub(crate) due: Nanos,
}

impl Stamp {
    pub(crate) fn write(self, mut body: &mut [u8]) {
        body.put_u64(self.number);
        body.put_u64(self.due);
    }

    pub(crate) fn read(body: &[u8]) -> Result<Self> {
        let mut stamp = body.get(..16).context("received a message that loadgen did not publish")?;
        Ok(Self { number: stamp.get_u64(), due: stamp.get_u64() })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, ValueEnum)]
pub(crate) enum Side {
    Publish,
    Consume,
}

/// How far a flow has come.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Counts {
    pub(crate) published: u64,
    /// The messages that are both confirmed and received, as far as the run does those.
    pub(crate) completed: u64,
}

/// Messages on their way through a broker.
pub(crate) trait Flow {
    /// Publish what is due, up to `limit` messages in the whole run, and wait at most a [`TICK`] for replies.
    fn advance(&mut self, clock: Clock, limit: u64) -> Result<Counts>;
    /// Discard the latencies so far.
    fn end_warmup(&mut self);
    fn latency(&self, quantile: f64) -> Nanos;
}

#[derive(Serialize)]
pub(crate) struct Figures {
    #[serde(flatten)]
    throughput: Throughput,
    p50_ms: f64,
    p99_ms: f64,
}

/// The length of a run.
#[derive(Debug, Args)]
pub(crate) struct Timing {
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

impl Timing {
    /// Warm up, measure, and wait for the last messages, which are delayed by at most `delay_ms`.
    pub(crate) fn measure(
        &self,
        flow: &mut dyn Flow,
        clock: Clock,
        pids: &[u32],
        delay_ms: u32,
    ) -> Result<Figures> {
        let timeout = nanos(TIMEOUT + Duration::from_millis(delay_ms.into()));
        let mut counts = Counts::default();
        let mut run = |flow: &mut dyn Flow, limit: u64, end: Nanos| {
            let mut last_progress = clock.now();
            while counts.completed < limit && clock.now() < end {
                let before = std::mem::replace(&mut counts, flow.advance(clock, limit)?);
                if counts.completed > before.completed {
                    last_progress = clock.now();
                }
                ensure!(clock.now() - last_progress < timeout, "no progress: {counts:?}");
            }
            Ok(counts)
        };
        let after =
            |seconds| Duration::try_from_secs_f64(seconds).map(|it| clock.now().saturating_add(nanos(it)));
        let limit = self.messages.unwrap_or(u64::MAX);
        let warm = run(flow, limit, after(self.warmup)?)?;
        flow.end_warmup();
        let start = Sample::take(pids, clock.now(), warm.completed)?;
        let end = run(flow, limit, if self.messages.is_some() { Nanos::MAX } else { after(self.duration)? })?;
        let throughput = Sample::take(pids, clock.now(), end.completed)?.since(&start);
        // The messages that are still on their way count toward latency, but not toward throughput.
        run(flow, end.published, Nanos::MAX)?;
        let [p50_ms, p99_ms] = [0.5, 0.99].map(|it| 1e3 * seconds(flow.latency(it)));
        Ok(Figures { throughput, p50_ms, p99_ms })
    }
}
