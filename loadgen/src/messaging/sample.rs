//! Throughput and CPU time between two moments.

use anyhow::Result;
use serde::Serialize;

use crate::clock::{Nanos, seconds};
use crate::procstat::{ProcessUse, own_cpu};

/// The work done and the CPU time used up to a moment.
pub(crate) struct Sample {
    time: Nanos,
    count: u64,
    client_cpu: Nanos,
    broker_cpu_s: f64,
}

/// The difference between two samples.
#[derive(Serialize)]
pub(crate) struct Throughput {
    per_second: f64,
    broker_cpu_us_each: f64,
    broker_cpu_percent: f64,
    client_cpu_percent: f64,
}

impl Sample {
    pub(crate) fn take(pids: &[u32], time: Nanos, count: u64) -> Result<Self> {
        let broker_cpu_s = pids.iter().map(|&pid| Ok(ProcessUse::of(pid)?.cpu_s())).sum::<Result<f64>>()?;
        Ok(Self { time, count, client_cpu: own_cpu(), broker_cpu_s })
    }

    pub(crate) fn since(&self, start: &Self) -> Throughput {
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
