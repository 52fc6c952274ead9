//! Merged commits on a simulated disk: they save writes for clients that wait for responses, cost others little, and lose no record.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use model::{LeaderEpoch, Offset};
use runtime::sim::{Latency, SimEffects, SimWorld};
use runtime::{Clock, Effects};
use storage::{AppendOrigin, Log, LogConfig, LogManagerOptions};

use crate::support::{Broker, append, batch, pause, read_all, start};

const LOGS: usize = 6;
const SECOND: Duration = Duration::from_secs(1);

struct Clients {
    broker: Broker,
    logs: Vec<Rc<Log<SimEffects>>>,
    latencies: RefCell<Vec<Duration>>,
    /// For each log, the end of what was acknowledged.
    acknowledged: RefCell<[Offset; LOGS]>,
}

#[derive(Debug)]
struct Report {
    appends: usize,
    entries: u64,
    p99: Duration,
    longest: Duration,
}

impl Clients {
    async fn start(world: &SimWorld) -> Rc<Self> {
        world.disk("a").set_latency(Latency { min: micros(200), max: micros(300) });
        let broker = start(world.node("a"), LogManagerOptions::default()).await.unwrap();
        let mut logs = Vec::new();
        for number in (0..).take(LOGS) {
            logs.push(broker.log(number, &LogConfig::default()).await);
        }
        Rc::new(Self {
            broker,
            logs,
            latencies: RefCell::default(),
            acknowledged: RefCell::new([Offset(0); LOGS]),
        })
    }

    /// Have the journal created.
    async fn warm_up(self: &Rc<Self>) {
        for _ in 0..50 {
            join_all((0..LOGS).map(|client| Rc::clone(self).request(client))).await;
            pause(&self.broker.effects, 10).await;
        }
        assert!(self.broker.manager.stats().journal_entries > 0);
        pause(&self.broker.effects, 500).await;
        self.latencies.take();
    }

    async fn request(self: Rc<Self>, client: usize) {
        let (clock, log) = (self.broker.effects.clock(), &self.logs[client % LOGS]);
        let (began, offset) = (clock.now(), append(log, &batch(0, 1, 100, 1_000)).unwrap().last_offset);
        log.flush().await.unwrap();
        self.latencies.borrow_mut().push(clock.now().since(began));
        let known = &mut self.acknowledged.borrow_mut()[client % LOGS];
        *known = offset.plus(1).max(*known);
    }

    async fn paced(&self, rate: u32, time: Duration, send: impl Fn(usize)) {
        let clock = self.broker.effects.clock();
        let began = clock.now();
        for sent in (0..).take_while(|sent| SECOND * *sent / rate < time) {
            clock.sleep_until(began + SECOND * sent / rate).await;
            send(sent as usize);
        }
    }

    /// Requests at a fixed rate, whatever their latency.
    async fn open(self: &Rc<Self>, rate: u32, time: Duration) {
        self.paced(rate, time, |sent| self.broker.effects.spawn(Rc::clone(self).request(sent))).await;
    }

    /// Appends of a coordinator at a fixed rate, for which nobody waits.
    async fn commits(self: &Rc<Self>, rate: u32, time: Duration) {
        let commit = batch(0, 1, 100, 1_000);
        self.paced(rate, time, |sent| {
            self.logs[sent % LOGS]
                .append(&commit, AppendOrigin::Coordinator, LeaderEpoch(0), 1_000_000)
                .unwrap();
        })
        .await;
    }

    /// A client for each delay, which sends its next request so many microseconds after a response.
    async fn closed(self: &Rc<Self>, delays: &[u64], time: Duration) {
        let clock = self.broker.effects.clock();
        let end = clock.now() + time;
        let client = async |(client, delay): (usize, &u64)| {
            while clock.now() < end {
                clock.sleep(micros(*delay)).await;
                Rc::clone(self).request(client).await;
            }
        };
        join_all(delays.iter().enumerate().map(client)).await;
    }
}

const fn micros(count: u64) -> Duration {
    Duration::from_micros(count)
}

/// Run a load with this limit for the wait. Only the requests since `latencies` was last emptied count.
fn measure(limit: Duration, load: &impl AsyncFn(&Rc<Clients>)) -> Report {
    let world = SimWorld::new(1);
    let report = world.block_on(async {
        let clients = Clients::start(&world).await;
        clients.broker.manager.limit_commit_interval(limit);
        clients.warm_up().await;
        let before = clients.broker.manager.stats().journal_entries;
        load(&clients).await;
        let mut latencies = clients.latencies.take();
        latencies.sort_unstable();
        let (appends, entries) = (latencies.len(), clients.broker.manager.stats().journal_entries - before);
        Report { appends, entries, p99: latencies[appends * 99 / 100], longest: latencies[appends - 1] }
    });
    world.end();
    report
}

fn without_and_with(load: impl AsyncFn(&Rc<Clients>)) -> [Report; 2] {
    [Duration::ZERO, SECOND].map(|limit| measure(limit, &load))
}

const QUICK_CLIENTS: [u64; 6] = [5, 10, 15, 20, 25, 30];

#[test]
fn clients_that_wait_for_responses_share_their_writes() {
    let [without, with] = without_and_with(async |clients| clients.closed(&QUICK_CLIENTS, SECOND).await);
    assert!(with.appends >= without.appends, "{with:?} {without:?}");
    assert!(with.entries * 4 < without.entries * 3, "{with:?} {without:?}");
}

#[test]
fn a_client_that_leaves_delays_the_others_once_within_the_limit() {
    let load = async |clients: &Rc<Clients>| {
        clients.closed(&QUICK_CLIENTS, SECOND / 2).await;
        clients.latencies.take();
        clients.closed(&QUICK_CLIENTS[..2], SECOND / 10).await;
    };
    let (free, limited) = (measure(SECOND, &load), measure(micros(100), &load));
    assert!(
        free.longest > micros(1_000) && free.longest < micros(1_600) && free.p99 < micros(600),
        "{free:?}"
    );
    assert!(limited.longest < micros(700), "{limited:?}");
}

fn has_level_tail(without: &Report, with: &Report) -> bool {
    with.p99 < without.p99 * 5 / 4
}

fn spares_a_low_load() -> bool {
    let [without, with] = without_and_with(async |clients| {
        for round in 0..200 {
            // Bursts of two sizes, so that every other one is smaller than expected.
            join_all((0..2 + round % 2).map(|client| Rc::clone(clients).request(client))).await;
            clients.broker.effects.clock().sleep(micros(if round % 2 == 1 { 10 } else { 5_000 })).await;
        }
    });
    with.longest <= without.longest
}

fn spares_clients_that_send_at_their_own_rate() -> bool {
    let [without, with] = without_and_with(async |clients| {
        clients.open(12_000, SECOND).await;
        clients.latencies.take();
        clients.open(12_000, SECOND).await;
    });
    has_level_tail(&without, &with)
}

fn spares_quick_clients_beside_slow_ones() -> bool {
    let [without, with] =
        without_and_with(async |clients| clients.closed(&[1, 2, 3, 4, 5, 6, 7, 900], 2 * SECOND).await);
    with.appends * 10 > without.appends * 9
}

fn producer_beside_offset_commits() -> [Report; 2] {
    without_and_with(async |clients| {
        // The p99 of only a few hundred requests varies by more than the tests allow.
        join(clients.commits(12_000, 10 * SECOND), clients.open(100, 10 * SECOND)).await;
    })
}

fn spares_a_producer_beside_offset_commits() -> bool {
    let [without, with] = producer_beside_offset_commits();
    has_level_tail(&without, &with)
}

#[test]
fn a_producer_that_waits_for_responses_keeps_its_rate_beside_offset_commits() {
    let [without, with] = without_and_with(async |clients| {
        join(clients.commits(12_000, 2 * SECOND), clients.closed(&[100], 2 * SECOND)).await;
    });
    assert!(with.appends * 10 > without.appends * 9, "{with:?} {without:?}");
}

#[test]
fn offset_commits_at_a_fixed_rate_share_their_writes_and_spare_a_producer() {
    let [without, with] = producer_beside_offset_commits();
    assert!(with.entries * 2 < without.entries && has_level_tail(&without, &with), "{with:?} {without:?}");
}

#[test]
fn merging_costs_little_where_it_cannot_help() {
    assert!(spares_a_low_load());
    assert!(spares_clients_that_send_at_their_own_rate());
    assert!(spares_quick_clients_beside_slow_ones());
}

#[cfg(feature = "mutants")]
#[test]
fn every_planted_bug_is_noticed() {
    use storage::Mutant;
    let checks: [(Mutant, fn() -> bool); 5] = [
        (Mutant::MergesLowLoad, spares_a_low_load),
        (Mutant::MergesOpenLoad, spares_clients_that_send_at_their_own_rate),
        (Mutant::MergesWithoutBackoff, spares_clients_that_send_at_their_own_rate),
        (Mutant::MergesAnyThroughput, spares_quick_clients_beside_slow_ones),
        (Mutant::MergesProducerWithCommits, spares_a_producer_beside_offset_commits),
    ];
    for (mutant, holds) in checks {
        storage::plant(Some(mutant));
        let is_noticed = !holds();
        storage::plant(None);
        assert!(is_noticed, "{mutant:?}");
    }
}

#[test]
fn a_power_cut_during_merging_loses_nothing_acknowledged() {
    for seed in 0..4 {
        let world = SimWorld::new(seed);
        let acknowledged = world.block_on(async {
            let clients = Clients::start(&world).await;
            clients.warm_up().await;
            let (effects, running) = (clients.broker.effects.clone(), Rc::clone(&clients));
            effects.spawn(async move { running.closed(&QUICK_CLIENTS, SECOND).await });
            effects.clock().sleep(SECOND * 2 / 5).await;
            let before = clients.broker.manager.stats();
            effects.clock().sleep(SECOND / 50 + micros(37 * seed)).await;
            let after = clients.broker.manager.stats();
            let entries = after.journal_entries - before.journal_entries;
            assert!(
                after.batches_appended - before.batches_appended > 5 * entries,
                "seed {seed}: not merged"
            );
            clients.logs.iter().for_each(|log| log.check_invariants());
            *clients.acknowledged.borrow()
        });
        world.crash("a");
        world.block_on(async {
            for (log, end) in Clients::start(&world).await.logs.iter().zip(acknowledged) {
                let found = read_all(log, Offset(0), 1 << 20).await.unwrap();
                assert!(
                    end.0 > 500 && found.last().is_some_and(|(offset, _)| offset + 1 >= end.0),
                    "seed {seed}"
                );
                assert!((0..).zip(&found).all(|(expected, (offset, _))| *offset == expected), "seed {seed}");
            }
        });
        world.end();
    }
}
