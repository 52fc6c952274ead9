//! Load for any AMQP 0-9-1 broker. Each command logs in as guest and prints one line of JSON.

mod connection;
mod flow;
mod frame;
pub(crate) mod messages;
pub(crate) mod queues;

use anyhow::Result;
use clap::Args;
use serde::Serialize;

use crate::clock::{Nanos, seconds};
use crate::procstat::{ProcessUse, own_cpu};

/// The broker under load.
#[derive(Debug, Args)]
pub(crate) struct Target {
    /// The broker's AMQP listener.
    #[arg(long, default_value = "127.0.0.1:5672")]
    address: String,
    /// The virtual host.
    #[arg(long, default_value = "/")]
    vhost: String,
    /// Report the CPU time of these processes.
    #[arg(long, value_delimiter = ',')]
    broker_pid: Vec<u32>,
}

/// The work done and the CPU time used up to a moment.
struct Sample {
    time: Nanos,
    count: u64,
    client_cpu: Nanos,
    broker_cpu_s: f64,
}

/// The difference between two samples.
#[derive(Serialize)]
struct Throughput {
    per_second: f64,
    broker_cpu_us_each: f64,
    broker_cpu_percent: f64,
    client_cpu_percent: f64,
}

impl Sample {
    fn take(target: &Target, time: Nanos, count: u64) -> Result<Self> {
        let broker_cpu_s =
            target.broker_pid.iter().map(|&pid| Ok(ProcessUse::of(pid)?.cpu_s())).sum::<Result<f64>>()?;
        Ok(Self { time, count, client_cpu: own_cpu(), broker_cpu_s })
    }

    fn since(&self, start: &Self) -> Throughput {
        let (elapsed, count) = (seconds(self.time - start.time), (self.count - start.count) as f64);
        let broker_cpu_s = self.broker_cpu_s - start.broker_cpu_s;
        Throughput {
            per_second: count / elapsed,
            broker_cpu_us_each: 1e6 * broker_cpu_s / count,
            broker_cpu_percent: 100.0 * broker_cpu_s / elapsed,
            client_cpu_percent: 100.0 * seconds(self.client_cpu - start.client_cpu) / elapsed,
        }
    }
}
