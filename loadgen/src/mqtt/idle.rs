//! `loadgen mqtt-connections`: many idle clients.

use std::time::Duration;

use anyhow::Result;
use clap::Args;

use super::{Dialer, Target, expect, messages, packet};
use crate::clock::Clock;
use crate::messaging::sample::Sample;

/// Options of `mqtt-connections`.
#[derive(Debug, Args)]
pub(crate) struct Options {
    #[command(flatten)]
    target: Target,
    /// How many clients connect.
    #[arg(long, default_value_t = 1000)]
    count: usize,
    /// Subscribe each client to a topic of its own.
    #[arg(long)]
    subscribe: bool,
    /// Report the latency of two other clients while all these drop their connections, and for this many seconds after.
    #[arg(long, value_name = "SECONDS")]
    bystander: Option<u64>,
}

/// Connect, report, wait for the end of standard input, and check that no client was dropped meanwhile.
pub(crate) fn run(options: &Options) -> Result<()> {
    let (dialer, clock, pids) = (Dialer::new(&options.target, 16), Clock::new(), &options.target.broker_pid);
    let start = Sample::take(pids, clock.now(), 0)?;
    let filter = |number| options.subscribe.then(|| format!("{}/{number}", dialer.name));
    let mut sockets = dialer.open(0..options.count, filter)?;
    let throughput = Sample::take(pids, clock.now(), sockets.len() as u64)?.since(&start);
    println!("{}", serde_json::to_string(&throughput)?);
    std::io::copy(&mut std::io::stdin(), &mut std::io::sink())?;
    for socket in &mut sockets {
        packet::put(&mut socket.output, packet::PINGREQ, &[]);
        expect(socket, packet::PINGRESP, &[])?;
    }
    if let Some(seconds) = options.bystander {
        let report = messages::bystander(&options.target, || {
            // On a shared core, the bystander must not wait for this thread. If this fails, its latency is overstated.
            let _ = rustix::process::nice(19);
            drop(sockets);
            std::thread::sleep(Duration::from_secs(seconds));
        })?;
        println!("{report}");
    } else {
        drop(sockets);
    }
    dialer.remove_sessions(options.count)
}
