//! `loadgen share`: a producer and the members of a new share group, on one broker. Each member has a thread.
//!
//! A record that is lost, early or delivered twice fails the run.

mod ledger;
mod member;
mod producer;

use std::num::NonZeroU64;
use std::time::Duration;

use anyhow::Result;
use clap::{Args, value_parser};

use self::ledger::Ledger;
use self::member::Member;
use self::producer::Producer;
use crate::clock::{Clock, Nanos, SECOND};
use crate::control::{Control, resolve};
use crate::messaging::{Counts, Flow, Side, TICK, Timing};

/// Options of `share`.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The broker. It must lead all partitions and coordinate the group.
    #[arg(long, default_value = "127.0.0.1:9092")]
    bootstrap: String,
    /// The topic. It must exist, and be empty unless only consuming.
    #[arg(long, default_value = "loadgen")]
    topic: String,
    /// Produce to this schedule topic, which delivers to the topic.
    #[arg(long)]
    schedule_topic: Option<String>,
    /// Run only one side.
    #[arg(long)]
    only: Option<Side>,
    /// How many members the group has.
    #[arg(long, default_value_t = 4, value_parser = value_parser!(u16).range(1..))]
    members: u16,
    /// The records that a member asks for in one fetch.
    #[arg(long, default_value_t = 500, value_parser = value_parser!(i32).range(1..))]
    max_records: i32,
    /// The bytes that a member asks for in one fetch. The default is that of Kafka's consumer.
    #[arg(long, default_value_t = 50 << 20, value_parser = value_parser!(i32).range(1..))]
    max_bytes: i32,
    /// Bytes in each value.
    #[arg(long, default_value_t = 100, value_parser = value_parser!(u32).range(16..=1 << 20))]
    size: u32,
    /// The limit on records in a batch.
    #[arg(long, default_value = "100")]
    batch: NonZeroU64,
    /// Records per second. Latency counts from the intended time of each record.
    #[arg(long)]
    rate: Option<NonZeroU64>,
    /// Give each record a random millrace-delay-ms between half of this and this. Latency then counts from the due time.
    #[arg(long, default_value_t = 0)]
    delay_ms: u32,
    /// Report the CPU time of these processes.
    #[arg(long, value_delimiter = ',')]
    broker_pid: Vec<u32>,
    #[command(flatten)]
    timing: Timing,
}

struct Load<'a> {
    options: &'a Options,
    started: Nanos,
    producer: Producer<'a>,
    ledger: &'a Ledger,
}

/// Run the load and return its report.
pub(crate) fn run(options: &Options) -> Result<String> {
    let (address, clock, ledger) = (resolve(&options.bootstrap)?, Clock::new(), &Ledger::new()?);
    let producer = Producer::new(Control::connect(address)?, options)?;
    let members =
        if options.only == Some(Side::Publish) { Vec::new() } else { Member::new_group(address, options)? };
    let figures = std::thread::scope(|scope| {
        for member in members {
            scope.spawn(move || ledger.stop(member.run(ledger, clock).err()));
        }
        let mut load = Load { options, started: clock.now(), producer, ledger };
        let figures = options.timing.measure(&mut load, clock, &options.broker_pid, options.delay_ms);
        ledger.stop(None);
        figures
    })?;
    ledger.received()?;
    Ok(serde_json::to_string(&figures)?)
}

impl Flow for Load<'_> {
    fn advance(&mut self, clock: Clock, limit: u64) -> Result<Counts> {
        let (options, started, now) = (self.options, self.started, clock.now());
        let limit = if options.only == Some(Side::Consume) { 0 } else { limit };
        let time_of = |index: u64| options.rate.map_or(now, |rate| started + index * SECOND / rate);
        let mut times = (self.producer.count..limit).map(time_of).peekable();
        match times.peek().map_or(TICK / 10, |time| time.saturating_sub(now)) {
            0 => self.producer.send(times.take_while(|&time| time <= now))?,
            wait => std::thread::sleep(Duration::from_nanos(wait.min(TICK))),
        }
        let published = self.producer.count;
        let completed =
            if options.only == Some(Side::Publish) { published } else { self.ledger.received()? };
        Ok(Counts { published, completed })
    }

    fn end_warmup(&mut self) {
        self.ledger.lock().latencies.reset();
    }

    fn latency(&self, quantile: f64) -> Nanos {
        self.ledger.lock().latencies.value_at_quantile(quantile)
    }
}
