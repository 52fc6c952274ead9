//! What goes wrong in a run: each fault at its time, and over after a while.

use std::rc::Rc;
use std::time::Duration;

use runtime::Clock;
use runtime::sim::{DiskView, Fault, FaultKind, OpKind, SimWorld};

use super::nodes::{Node, name_of};
use super::oracle::Promise;
use super::queues::StoreFault;
use super::stage::Stage;

/// One thing that goes wrong, with a broker or on the way to it. Times are in milliseconds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Trouble {
    /// The power goes and comes back.
    PowerCut { down_ms: u64 },
    /// The power goes in the midst of the nth operation from now on that changes the disk, of this kind, on paths with this
    /// text in them.
    PowerCutAt { kind: OpKind, path: &'static str, nth: u64 },
    /// The power goes when a client is next told something of this kind, or a little later.
    PowerCutBehind { promise: Promise, after_ms: u64, down_ms: u64 },
    /// The process is killed.
    Kill { down_ms: u64 },
    /// The broker ends in order.
    Stop,
    /// Operations on paths with this text in them fail.
    DiskError { kind: OpKind, path: &'static str, skip: u64, count: u64 },
    /// The broker ends in order, and when it starts again a log is damaged, until all faults are over.
    Rot { choice: usize },
    /// What is read has a bit flipped, so many times.
    BitFlips { path: &'static str, count: u64 },
    /// The disk takes no more.
    DiskFull { for_ms: u64 },
    /// Every operation on paths with this text in them takes longer.
    SlowDisk { path: &'static str, by_ms: u64, for_ms: u64 },
    /// The disk completes at most `operations` in every 100 ms.
    RateLimit { operations: u64, for_ms: u64 },
    /// The connections of a client are reset.
    Reset { client: usize },
    /// What a client sends, or what it is sent, does not arrive.
    HalfOpen { client: usize, to_broker: bool, for_ms: u64 },
    /// The wall clock jumps.
    ClockJump { by_ms: i64 },
    /// What the broker sends to these others does not arrive, nor, unless it still `hears`, what they send.
    Apart { others: Vec<usize>, hears: bool, for_ms: u64 },
    /// Its connections to these others are reset.
    ResetLinks { others: Vec<usize> },
    /// Its disk is replaced by an empty one.
    Wipe,
    /// The process stands still.
    Stall { for_ms: u64 },
    /// A fault inside the queue stores.
    Store(StoreFault),
}

/// The name of a client's node by its number in the plan.
pub(crate) fn client_name(number: usize) -> String {
    format!("client-{number}")
}

impl Trouble {
    /// Whether operations of a disk fail, or read something else than was written.
    pub(crate) const fn harms_disk(&self) -> bool {
        matches!(
            self,
            Self::DiskError { .. } | Self::Rot { .. } | Self::BitFlips { .. } | Self::DiskFull { .. }
        )
    }

    /// Whether a broker ends at once, and starts again.
    pub(crate) const fn ends_broker(&self) -> bool {
        matches!(self, Self::PowerCut { .. } | Self::PowerCutBehind { .. } | Self::Kill { .. } | Self::Stop)
    }

    /// Have it happen, and wait until it is over.
    pub(crate) async fn happen(&self, stage: &Stage, node: &Rc<Node>, brokers: &[Rc<Node>]) {
        stage.oracle.tell(|| format!("{}: {self:?}", node.name));
        let (world, disk) = (&stage.world, stage.world.disk(&node.name));
        let clock = world.clock();
        let pause = async |ms: u64| clock.sleep_until(clock.now() + Duration::from_millis(ms)).await;
        if let Self::PowerCutBehind { promise, after_ms, .. } = self {
            // What is promised too early is not on a slow disk yet.
            disk.inject(Fault::new(OpKind::Write, FaultKind::Slow(PROMISE_LEAD)));
            stage.oracle.promises.next(*promise).await;
            pause(*after_ms).await;
            if stage.is_healed() {
                return;
            }
            disk.clear_faults();
        }
        stage.disturb();
        match *self {
            Self::PowerCut { down_ms } | Self::PowerCutBehind { down_ms, .. } | Self::Kill { down_ms } => {
                node.is_held_down.set(true);
                if matches!(self, Self::Kill { .. }) {
                    node.kill()
                } else {
                    node.cut_power()
                }
                pause(down_ms).await;
                node.is_held_down.set(false);
            }
            Self::PowerCutAt { kind, path, nth } => disk.crash_on(path, kind, nth),
            Self::Stop => node.stop(),
            Self::Wipe => node.wipe(brokers),
            Self::DiskError { kind, path, skip, count } => {
                disk.inject(Fault::new(kind, FaultKind::Eio).on(path).after(skip, count));
            }
            Self::Rot { choice } => {
                node.is_held_down.set(true);
                node.stop();
                while node.is_stopping() {
                    pause(1).await;
                }
                if node.has_stopped() && !stage.is_healed() {
                    node.rot(choice);
                }
                node.is_held_down.set(false);
            }
            // With two kinds of damage at once the end of a log may look like an unfinished write.
            Self::BitFlips { .. } if stage.loses_ends => {}
            Self::BitFlips { path, count } => {
                let flip = Fault::new(OpKind::Read, FaultKind::BitFlip).on(path).after(0, count);
                // What cannot be read at the end of a journal is an unfinished write to the start (docs/internals/storage-format.md, Recovery).
                disk.inject(flip.except("/journal-"));
            }
            Self::DiskFull { for_ms } | Self::SlowDisk { for_ms, .. } | Self::RateLimit { for_ms, .. } => {
                self.hinder(&disk);
                pause(for_ms).await;
                disk.clear_faults();
            }
            Self::ClockJump { by_ms } => {
                stage.ledger.borrow_mut().clocks.step(node.id, by_ms);
                world.jump_wall_clock(&node.name, by_ms);
            }
            Self::Store(fault) => fault.happen(stage, node.id).await,
            Self::Stall { for_ms } => {
                world.suspend(&node.name);
                pause(for_ms).await;
                world.resume(&node.name);
            }
            Self::Reset { .. } | Self::HalfOpen { .. } | Self::Apart { .. } | Self::ResetLinks { .. } => {
                self.happen_on_network(world, node).await;
            }
        }
    }

    /// Begin a trouble of the disk that lasts for a while.
    fn hinder(&self, disk: &DiskView) {
        match *self {
            Self::DiskFull { .. } => disk.inject(Fault::new(OpKind::Write, FaultKind::NoSpace)),
            Self::SlowDisk { path, by_ms, .. } => {
                disk.inject(Fault::new(OpKind::Any, FaultKind::Slow(Duration::from_millis(by_ms))).on(path));
            }
            Self::RateLimit { operations, .. } => disk.limit_rate(operations, Duration::from_millis(100)),
            _ => unreachable!("{self:?} does not last"),
        }
    }

    async fn happen_on_network(&self, world: &SimWorld, node: &Node) {
        let is_other = |number: &&usize| name_of(**number) != node.name;
        let for_ms = match self {
            Self::Reset { client } => return world.reset_connections(&client_name(*client), &node.name),
            Self::ResetLinks { others } => {
                let others = others.iter().filter(is_other);
                return others.for_each(|other| world.reset_connections(&node.name, &name_of(*other)));
            }
            Self::HalfOpen { client, to_broker, for_ms } => {
                let client = client_name(*client);
                let (from, to) = if *to_broker { (&client, &node.name) } else { (&node.name, &client) };
                world.partition(from, to);
                for_ms
            }
            Self::Apart { others, hears, for_ms } => {
                for other in others.iter().filter(is_other).map(|other| name_of(*other)) {
                    world.partition(&node.name, &other);
                    if !hears {
                        world.partition(&other, &node.name);
                    }
                }
                for_ms
            }
            _ => return,
        };
        let clock = world.clock();
        clock.sleep_until(clock.now() + Duration::from_millis(*for_ms)).await;
        world.heal();
    }
}

/// How much longer writes take while the power waits for a promise: more than an answer is on its way, as a rule.
const PROMISE_LEAD: Duration = Duration::from_millis(20);
