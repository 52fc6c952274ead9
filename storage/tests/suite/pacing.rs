//! Commit pacing on a simulated disk: it removes the stalls of a rate limit, costs nothing where it cannot help, and loses no record.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use model::Offset;
use runtime::sim::{DiskView, Latency, SimEffects, SimWorld};
use runtime::{Clock, Effects};
use storage::{Log, LogConfig, LogManagerOptions};

use crate::support::{Broker, append, batch, pause, read_all, start};

const LOGS: usize = 6;
const PERIOD: Duration = Duration::from_millis(100);
const SECOND: Duration = Duration::from_secs(1);

struct Bench {
    broker: Broker,
    disk: DiskView,
    logs: Vec<Rc<Log<SimEffects>>>,
    /// For each log, the end of what was acknowledged.
    acknowledged: Rc<RefCell<[i64; LOGS]>>,
}

/// What a load saw.
#[derive(Debug)]
struct Report {
    appends: usize,
    p50: Duration,
    p99: Duration,
    longest_interval: Duration,
}

#[derive(Clone, Copy)]
enum Load {
    /// So many appends in a second, whatever their latency.
    Open(u32),
    /// Each append waits for the one before.
    Closed,
    /// So many appends in a second, but each waits for the one before.
    OneAtATime(u32),
}

impl Bench {
    async fn start(world: &SimWorld, options: LogManagerOptions) -> Self {
        let disk = world.disk("a");
        disk.set_latency(Latency { min: Duration::from_micros(80), max: Duration::from_micros(140) });
        let broker = start(world.node("a"), options).await.unwrap();
        let mut logs = Vec::new();
        for number in (0..).take(LOGS) {
            logs.push(broker.log(number, &LogConfig::default()).await);
        }
        Self { broker, disk, logs, acknowledged: Rc::default() }
    }

    async fn run(&self, load: Load, time: Duration) -> Report {
        let effects = &self.broker.effects;
        let (clock, latencies) = (effects.clock(), Rc::new(RefCell::new(Vec::new())));
        let (began, bytes) = (clock.now(), batch(0, 1, 100, 1_000));
        let (mut sent, mut longest_interval) = (0, Duration::ZERO);
        while clock.now() < began + time {
            let index = usize::try_from(sent).unwrap() % LOGS;
            let (log, clock_there) = (Rc::clone(&self.logs[index]), clock.clone());
            let (latencies, acknowledged) = (Rc::clone(&latencies), Rc::clone(&self.acknowledged));
            let (end, at) = (append(&log, &bytes).unwrap().first_offset.0 + 1, clock.now());
            let wait = async move {
                log.flush().await.unwrap();
                latencies.borrow_mut().push(clock_there.now().since(at));
                let known = &mut acknowledged.borrow_mut()[index];
                *known = end.max(*known);
            };
            sent += 1;
            match load {
                Load::Open(rate) => {
                    effects.spawn(wait);
                    clock.sleep_until(began + SECOND * sent / rate).await;
                }
                Load::Closed => wait.await,
                Load::OneAtATime(rate) => {
                    wait.await;
                    clock.sleep_until(began + SECOND * sent / rate).await;
                }
            }
            longest_interval = longest_interval.max(self.broker.manager.commit_interval());
        }
        let mut latencies = latencies.take();
        latencies.sort_unstable();
        let at = |percent| latencies[latencies.len() * percent / 100];
        Report { appends: latencies.len(), p50: at(50), p99: at(99), longest_interval }
    }

    /// Stall the disk for 15 ms in every period, whatever the load.
    fn stall_regularly(&self, periods: u32) {
        let (effects, disk) = (self.broker.effects.clone(), self.disk.clone());
        self.broker.effects.spawn(async move {
            for _ in 0..periods {
                disk.stall(Duration::from_millis(15));
                effects.clock().sleep(PERIOD).await;
            }
        });
    }
}

fn with_bench<T>(seed: u64, test: impl AsyncFnOnce(&Bench) -> T) -> T {
    let world = SimWorld::new(seed);
    let result = world.block_on(async {
        let bench = Bench::start(&world, LogManagerOptions::default()).await;
        // The journal is created meanwhile.
        bench.run(Load::Open(20_000), SECOND / 10).await;
        pause(&bench.broker.effects, 500).await;
        test(&bench).await
    });
    world.end();
    result
}

#[test]
fn a_rate_limit_no_longer_shows_in_the_tail() {
    for (rate, operations) in [(2_000, 150), (3_000, 100), (6_000, 40)] {
        let [unpaced, paced] = [Duration::ZERO, SECOND].map(|limit| {
            with_bench(1, async |bench| {
                bench.broker.manager.limit_commit_interval(limit);
                bench.disk.limit_rate(operations, PERIOD);
                bench.run(Load::Open(rate), SECOND * 3 / 2).await;
                bench.run(Load::Open(rate), SECOND / 2).await
            })
        });
        assert_eq!(unpaced.longest_interval, Duration::ZERO);
        assert!(paced.p99 * 10 < unpaced.p99, "{rate}/s, {operations} operations: {paced:?} {unpaced:?}");
    }
}

#[test]
fn a_disk_without_stalls_is_not_paced() {
    let report = with_bench(2, async |bench| bench.run(Load::Open(8_000), SECOND).await);
    assert_eq!(report.longest_interval, Duration::ZERO);
}

#[test]
fn the_interval_keeps_to_its_limit() {
    with_bench(3, async |bench| {
        let limit = Duration::from_micros(600);
        bench.broker.manager.limit_commit_interval(limit);
        bench.disk.limit_rate(50, PERIOD);
        assert_eq!(bench.run(Load::Open(3_000), SECOND).await.longest_interval, limit);
        bench.broker.manager.limit_commit_interval(Duration::ZERO);
        assert_eq!(bench.broker.manager.commit_interval(), Duration::ZERO);
    });
}

/// Such a client makes up for a stall, like one that does not wait. But the interval would limit its rate.
#[test]
fn a_client_that_waits_for_each_response_keeps_its_schedule() {
    let mut was_paced = false;
    for (rate, stall_ms, stalls) in
        [(500, 90, 3), (500, 80, 4), (1_000, 60, 2), (1_000, 60, 4), (2_000, 30, 3), (2_000, 50, 4)]
    {
        let report = with_bench(9, async |bench| {
            let (effects, disk) = (bench.broker.effects.clone(), bench.disk.clone());
            bench.broker.effects.spawn(async move {
                effects.clock().sleep(SECOND / 2).await;
                for _ in 0..stalls {
                    disk.stall(Duration::from_millis(stall_ms));
                    effects.clock().sleep(PERIOD).await;
                }
            });
            bench.run(Load::OneAtATime(rate), 3 * SECOND).await
        });
        was_paced |= !report.longest_interval.is_zero();
        assert!(
            report.appends * 100 >= 3 * rate as usize * 99,
            "{rate}/s, stalls of {stall_ms} ms: {report:?}"
        );
    }
    assert!(was_paced);
}

fn spares_a_low_load() -> bool {
    with_bench(4, async |bench| {
        bench.stall_regularly(20);
        bench.run(Load::Open(1_000), 2 * SECOND).await.longest_interval.is_zero()
    })
}

fn spares_a_client_that_waits_for_each_response() -> bool {
    with_bench(8, async |bench| {
        bench.disk.limit_rate(750, PERIOD);
        bench.run(Load::Closed, SECOND).await.longest_interval.is_zero()
    })
}

/// The disk stalls for most of the time, so only a trial shows that the client waits.
fn ends_when_it_costs_throughput() -> bool {
    let [unpaced, paced] = [Duration::ZERO, SECOND].map(|limit| {
        with_bench(5, async |bench| {
            bench.broker.manager.limit_commit_interval(limit);
            bench.disk.limit_rate(400, PERIOD);
            bench.run(Load::Closed, 3 * SECOND).await.appends
        })
    });
    paced * 10 > unpaced * 9
}

fn gives_up_on_stalls_that_the_load_does_not_cause() -> bool {
    with_bench(6, async |bench| {
        let calm = bench.run(Load::Open(3_000), SECOND / 2).await;
        bench.stall_regularly(40);
        let attempt = bench.run(Load::Open(3_000), 2 * SECOND).await;
        assert!(!attempt.longest_interval.is_zero());
        bench.run(Load::Open(3_000), 2 * SECOND).await.p50 < calm.p50 * 3 / 2
    })
}

fn eases_after_the_limit_is_lifted() -> bool {
    with_bench(7, async |bench| {
        bench.disk.limit_rate(130, PERIOD);
        let limited = bench.run(Load::Open(1_500), 2 * SECOND).await.longest_interval;
        assert!(!limited.is_zero());
        bench.disk.clear_faults();
        bench.run(Load::Open(1_500), 11 * SECOND).await;
        bench.broker.manager.commit_interval() < limited
    })
}

#[test]
fn pacing_costs_nothing_where_it_cannot_help() {
    assert!(spares_a_low_load());
    assert!(spares_a_client_that_waits_for_each_response());
    assert!(ends_when_it_costs_throughput());
    assert!(gives_up_on_stalls_that_the_load_does_not_cause());
    assert!(eases_after_the_limit_is_lifted());
}

#[cfg(feature = "mutants")]
#[test]
fn every_planted_bug_is_noticed() {
    use storage::Mutant;
    let checks: [(Mutant, fn() -> bool); 5] = [
        (Mutant::PacesLowLoad, spares_a_low_load),
        (Mutant::PacesWithoutBacklog, spares_a_client_that_waits_for_each_response),
        (Mutant::PacesAnyThroughput, ends_when_it_costs_throughput),
        (Mutant::PacesInVain, gives_up_on_stalls_that_the_load_does_not_cause),
        (Mutant::PacesForEver, eases_after_the_limit_is_lifted),
    ];
    for (mutant, holds) in checks {
        storage::plant(Some(mutant));
        let is_noticed = !holds();
        storage::plant(None);
        assert!(is_noticed, "{mutant:?}");
    }
}

#[test]
fn a_power_cut_during_pacing_loses_nothing_acknowledged() {
    for seed in 0..6 {
        let world = SimWorld::new(seed);
        let journal_bytes = [0, 128 << 10, 4 << 20][usize::try_from(seed % 3).unwrap()];
        let options = LogManagerOptions { journal_bytes, ..LogManagerOptions::default() };
        let acknowledged = world.block_on(async {
            let bench = Bench::start(&world, options.clone()).await;
            bench.disk.limit_rate(200, PERIOD);
            let time = SECOND / 2 + Duration::from_micros(7_919 * seed);
            assert!(!bench.run(Load::Open(5_000), time).await.longest_interval.is_zero(), "seed {seed}");
            bench.logs.iter().for_each(|log| log.check_invariants());
            *bench.acknowledged.borrow()
        });
        world.crash("a");
        world.disk("a").clear_faults();
        world.block_on(async {
            let bench = Bench::start(&world, options).await;
            for (log, end) in bench.logs.iter().zip(acknowledged) {
                let found = read_all(log, Offset(0), 1 << 20).await.unwrap();
                assert!(end > 0 && found.iter().any(|(offset, _)| *offset == end - 1), "seed {seed}");
                assert!((0..).zip(&found).all(|(expected, (offset, _))| *offset == expected), "seed {seed}");
            }
        });
        world.end();
    }
}
