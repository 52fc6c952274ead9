//! Whole brokers with clients, on virtual time, from one seed, judged by an oracle.
//!
//! A [`Plan`] is drawn from a seed: one broker or several, clients, what an administrator does, and what goes wrong. [`run`] carries it out: for some
//! seconds there are faults, then they are over, and everybody must come to an end; what was acknowledged must be there,
//! and nothing may be left behind. The invariants stand in `oracle/`, one per file, and in `progress.rs`, `inside.rs` and
//! `leftovers.rs`, and of several brokers in `rule.rs` and `replicas.rs`; what a connection promises in `clients/connection.rs`.
//!
//! The storage scenarios beside this module go deeper into one broker's files; this one goes through its front door.

mod bit_rot;
mod clients;
mod conductor;
mod disk_scenes;
mod faults;
mod full_disk;
mod group_scenes;
mod health;
mod inside;
mod leftovers;
mod mutants;
mod nodes;
mod operator;
mod oracle;
mod plan;
mod progress;
mod queues;
mod replicas;
mod rollback;
mod rot;
mod rule;
mod scenes;
mod several;
mod shrink;
mod stage;

use std::cell::RefCell;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;

use tracing_subscriber::filter::LevelFilter;

pub use mutants::{Mutant, mutants, queue_mutants};
pub use oracle::Broken;
pub use plan::{Plan, Workload};
pub use queues::bridges::bridge_mutants;
pub use shrink::shrink;

/// What came of a run.
#[derive(Debug, Clone)]
pub struct Outcome {
    /// What does not hold, if anything.
    pub broken: Option<Broken>,
    /// All that has happened, if that was asked for.
    pub story: Vec<String>,
    /// Batches and messages that clients have sent.
    pub batches: usize,
    /// Effects of the run, as a hash: equal for equal runs.
    pub trace: u64,
    /// Shards whose memory has outlasted the run: thousands of runs in one process cannot afford that.
    pub leaked_shards: usize,
}

/// Carry out a plan. With `tells` it keeps what happens.
#[must_use]
pub fn run(plan: &Plan, tells: bool) -> Outcome {
    let stage = conductor::set_up(plan, tells);
    let world = stage.world.clone();
    PANIC.take();
    STAGE.set(Some(Rc::clone(&stage)));
    broker::set_probe(Some(Rc::<stage::Stage>::clone(&stage)));
    // An assertion of the broker is a finding like any other.
    let ran = catch_unwind(AssertUnwindSafe(|| world.block_on(conductor::conduct(&stage, plan))));
    let broken = match ran {
        Ok(result) => result.err(),
        Err(_) => Some(Broken { invariant: "assertion", what: PANIC.take().unwrap_or_default() }),
    };
    let (story, trace) = (stage.oracle.story(), world.trace().hash);
    let batches =
        stage.oracle.batches.count() + stage.ledger.borrow().count() + stage.traffic.borrow().count();
    STAGE.take();
    broker::set_probe(None);
    // Behind a panic destructors may panic again.
    let _ended = catch_unwind(AssertUnwindSafe(|| world.end()));
    let leaked_shards = stage.logs.borrow().iter().filter(|logs| logs.strong_count() > 0).count();
    Outcome { broken, story, batches, trace, leaked_shards }
}

thread_local! {
    static PANIC: RefCell<Option<String>> = const { RefCell::new(None) };
    /// Of this thread's run, for log lines and for what goes from shard to shard.
    static STAGE: RefCell<Option<Rc<stage::Stage>>> = const { RefCell::new(None) };
}

/// Have runs that tell what happens tell what brokers log, too.
pub fn tell_log_lines() {
    let lines = tracing_subscriber::fmt().with_ansi(false).without_time().with_target(false);
    let level = std::env::var("SIM_LOG").ok().and_then(|it| it.parse().ok()).unwrap_or(LevelFilter::INFO);
    lines.with_max_level(level).with_writer(|| LogLines).init();
}

/// Adds lines to the story of this thread's run.
struct LogLines;

impl io::Write for LogLines {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        STAGE.with_borrow(|stage| {
            let said = || format!("    {}", String::from_utf8_lossy(line.trim_ascii()));
            stage.iter().for_each(|stage| stage.oracle.tell(said));
        });
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Have panics of all threads kept for the outcome of their run instead of printed.
pub fn keep_panics() {
    std::panic::set_hook(Box::new(|info| {
        let text = info.to_string();
        PANIC.with_borrow_mut(|first| *first = first.take().or(Some(text)));
    }));
}
