//! Opens and closes connections on a schedule, as short-lived clients do.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use crate::cli::HandshakeArgs;
use crate::control::{Control, resolve};

/// Completed connections per second. A failed one is an error.
pub(crate) fn run(args: &HandshakeArgs) -> Result<f64> {
    let (address, duration) =
        (resolve(&args.bootstrap)?, Duration::try_from_secs_f64(args.duration).context("--duration")?);
    let (start, next) = (Instant::now(), AtomicU32::new(0));
    let connect_when_due = || -> Result<f64> {
        let mut completed = 0.0;
        loop {
            let due = Duration::from_secs(next.fetch_add(1, Ordering::Relaxed).into()) / args.rate;
            if due.max(start.elapsed()) >= duration {
                return Ok(completed);
            }
            std::thread::sleep(due.saturating_sub(start.elapsed()));
            Control::connect(address)?;
            completed += 1.0;
        }
    };
    let completed: Result<f64> = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..args.connections).map(|_| scope.spawn(connect_when_due)).collect();
        threads.into_iter().map(|thread| thread.join().ok().context("a connecting thread panicked")?).sum()
    });
    Ok(completed? / start.elapsed().max(duration).as_secs_f64())
}
