//! `loadgen mqtt-connections`: many idle clients.

use anyhow::Result;
use clap::Args;

use super::{Dialer, Target, expect, packet};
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
    drop(sockets);
    dialer.remove_sessions(options.count)
}
