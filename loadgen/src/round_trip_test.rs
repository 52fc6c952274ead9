//! Proves that a whole run works against the null broker: every subcommand's path but storage.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

use clap::Parser;

use crate::acked::AckedChecker;
use crate::bare_store::StoreSpec;
use crate::cli::{Cli, Command};
use crate::control::Control;
use crate::null_broker::{NullBroker, NullBrokerSpec};
use crate::report::Report;
use crate::threaded_null_broker::ThreadedNullBroker;
use crate::{omb, run};

/// A null broker on its own thread, stopped when dropped.
struct Served {
    address: SocketAddr,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Served {
    fn start() -> Self {
        Self::storing(None)
    }

    fn storing(store: Option<StoreSpec>) -> Self {
        Self::with(NullBrokerSpec {
            partitions: 4,
            check_crc: true,
            fetch_bytes: 300_000,
            delivers: false,
            store,
        })
    }

    fn with(spec: NullBrokerSpec) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let (tell, told) = std::sync::mpsc::channel();
        let thread = std::thread::spawn(move || {
            let mut broker = NullBroker::bind(SocketAddr::from(([127, 0, 0, 1], 0)), spec).unwrap();
            tell.send(broker.address()).unwrap();
            while !stopped.load(Ordering::Relaxed) {
                broker.turn(1_000_000).unwrap();
            }
        });
        let address = told.recv().unwrap();
        Self { address, stop, thread: Some(thread) }
    }

    /// Run `loadgen ARGS` against it.
    fn loadgen(&self, args: &str) -> Report {
        let bootstrap = self.address.to_string();
        let words = ["loadgen"].into_iter().chain(args.split_ascii_whitespace());
        let words = words.chain(["--bootstrap", &bootstrap]);
        match Cli::parse_from(words).command {
            Command::Produce(args) => run::produce(&args).unwrap(),
            Command::Consume(args) => run::consume(&args).unwrap(),
            Command::E2e(args) => run::end_to_end(&args).unwrap(),
            other => panic!("{other:?}"),
        }
    }
}

impl Drop for Served {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.take().into_iter().for_each(|thread| thread.join().unwrap());
    }
}

fn store() -> StoreSpec {
    StoreSpec { directory: std::env::current_exe().unwrap().with_file_name(""), ..StoreSpec::default() }
}

#[test]
fn a_null_broker_that_syncs_acknowledges_everything() {
    for (keeps_logs, hops) in [(false, false), (true, false), (true, true)] {
        let served = Served::storing(Some(StoreSpec { keeps_logs, hops, ..store() }));
        let report =
            served.loadgen("produce --records 6400 --batch-records 64 --connections 4 --in-flight 5");
        assert!(report.is_clean(), "{}", report.table());
        assert_eq!(report.meter.produced.records, 6_400);
    }
}

#[test]
fn threaded_null_brokers_replicate_every_connection() {
    let start = |followers| {
        let store = Some(StoreSpec { keeps_logs: true, followers, ..store() });
        let spec = NullBrokerSpec { partitions: 4, check_crc: true, fetch_bytes: 1, delivers: false, store };
        ThreadedNullBroker::start(SocketAddr::from(([127, 0, 0, 1], 0)), &spec, 3).unwrap()
    };
    let follower = start(Vec::new());
    let leader = start(vec![follower.address.to_string()]);
    let served = Served { address: leader.address, stop: Arc::default(), thread: None };
    let report = served.loadgen("produce --records 6400 --batch-records 64 --connections 2 --in-flight 5");
    assert!(report.is_clean(), "{}", report.table());
    assert_eq!(report.meter.produced.records, 6_400);
}

#[test]
fn every_kind_of_produce_is_acknowledged_in_full() {
    let served = Served::start();
    for (args, records, requests) in [
        ("produce --records 1000 --batch-records 10", 1_000, 100),
        ("produce --records 960 --batch-records 10 --partitions-per-request 4 --connections 2", 960, 48),
        ("produce --records 300 --batch-records 1 --record-size 100 --in-flight 16 --idempotent", 300, 300),
        ("produce --records 200 --batch-records 20 --compression zstd --keys random:9", 200, 10),
        ("produce --records 50 --rate 100000 --acks 1 --keys sequential", 50, 50),
        ("produce --records 40 --batch-records 4 --acks 0", 40, 10),
        ("produce --records 60 --batch-records 1 --shared-partitions --connections 3 --partitions 2", 60, 60),
    ] {
        let report = served.loadgen(args);
        assert!(report.is_clean(), "{args}: {}", report.table());
        let produced = report.meter.produced;
        assert_eq!((produced.records, produced.requests), (records, requests), "{args}");
        assert_eq!(report.main_latency().len(), records, "{args}");
    }
}

/// The null broker checks every batch's checksum, and answers each partition that a request names.
#[test]
fn gathered_records_are_acknowledged_in_full() {
    let served = Served::start();
    for args in [
        "produce --records 5000 --linger-ms 2 --keys random:50 --connections 3 --record-size 100",
        "produce --records 5000 --linger-ms 2 --keys random:50 --ignore-keys --idempotent --record-size 100",
        "produce --records 500 --linger-ms 5 --rate 5000 --keys cycle:9 --compression lz4 --connections 2",
        "produce --records 700 --linger-ms 0 --acks 0",
    ] {
        let report = served.loadgen(args);
        assert!(report.is_clean(), "{args}: {}", report.table());
        let produced = report.meter.produced;
        let records = args.split(' ').nth(2).unwrap().parse().unwrap();
        assert_eq!((produced.records, report.main_latency().len()), (records, records), "{args}");
        assert!(produced.requests > 0 && produced.requests < records / 2, "{args}: {produced:?}");
    }
}

#[test]
fn a_timeline_has_a_line_for_each_period() {
    let served = Served::start();
    let path = std::env::temp_dir().join(format!("loadgen-timeline-{}", std::process::id()));
    let file = path.display();
    served.loadgen(&format!("produce --rate 1000 --duration 0.5 --period 0.1 --timeline {file}"));
    let text = std::fs::read_to_string(&path).unwrap();
    std::fs::remove_file(&path).unwrap();
    assert!((3..=5).contains(&text.lines().count()), "{text}");
    assert!(text.lines().all(|line| line.contains("\"p99\":") && line.ends_with('}')), "{text}");
}

/// Nobody reads in this workload: the null broker keeps nothing.
#[test]
fn a_workload_of_the_benchmark_writes_its_result() {
    let served = Served::start();
    let folder = std::env::temp_dir().join(format!("loadgen-omb-{}", std::process::id()));
    std::fs::create_dir_all(&folder).unwrap();
    let file = |name: &str| folder.join(name).to_str().unwrap().to_owned();
    std::fs::write(
        file("workload.yaml"),
        "{name: w, topics: 2, partitionsPerTopic: 4, messageSize: 100, useRandomizedPayloads: true, \
         randomBytesRatio: 0.5, randomizedPayloadPoolSize: 10, producersPerTopic: 2, producerRate: 2000, \
         testDurationMinutes: 1}",
    )
    .unwrap();
    std::fs::write(
        file("driver.yaml"),
        "{name: Kafka, driverClass: a.KafkaBenchmarkDriver, replicationFactor: 1, producerConfig: linger.ms=1}",
    )
    .unwrap();
    let (bootstrap, output) = (served.address.to_string(), file("result.json"));
    let (driver, workload) = (file("driver.yaml"), file("workload.yaml"));
    let args = ["loadgen", "omb", "-d", &driver, &workload, "-o", &output, "--bootstrap", &bootstrap];
    let args = args.into_iter().chain(["--keep-topics", "--warmup", "0.1", "--duration", "0.5"]);
    let Command::Omb(args) = Cli::parse_from(args).command else { panic!("another command") };
    let mut acknowledged = 0;
    omb::run(&args, |report| {
        assert!(report.is_clean(), "{}", report.table());
        acknowledged = report.meter.produced.records;
        Ok(())
    })
    .unwrap();
    let result: serde_json::Value = serde_json::from_slice(&std::fs::read(&output).unwrap()).unwrap();
    let beside = ["loadgen.json", "publish.hgrm", "publish-delay.hgrm", "end-to-end.hgrm"];
    let beside = beside.map(|name| folder.join(format!("result.{name}")).exists());
    std::fs::remove_dir_all(&folder).unwrap();
    assert!(acknowledged > 0 && result["publishRate"][0].as_f64().unwrap() > 0.0, "{result}");
    assert_eq!((result["topics"].as_u64(), result["producersPerTopic"].as_u64()), (Some(2), Some(2)));
    assert_eq!(beside, [true; 4]);
}

#[test]
fn acknowledged_batches_are_listed() {
    let served = Served::start();
    let path = std::env::temp_dir().join(format!("loadgen-round-trip-{}", std::process::id()));
    let file = path.display();
    let report = served.loadgen(&format!("produce --records 120 --batch-records 10 --acked-file {file}"));
    let listed = AckedChecker::open(&path).map(|checker| checker.records());
    std::fs::remove_file(&path).unwrap();
    assert!(report.is_clean());
    assert_eq!(listed.unwrap(), 120);
}

#[test]
fn made_up_records_are_fetched_and_fail_verification() {
    let served = Served::start();
    let report = served.loadgen("consume --records 2000 --no-verify --connections 2 --in-flight 2");
    assert!(report.is_clean() && report.meter.fetched.records >= 2_000);
    let paced = served.loadgen("consume --records 3000 --no-verify --rate 1000000");
    assert!(paced.is_clean() && paced.meter.fetched.records >= 3_000);
    let report = served.loadgen("consume --records 200 --in-flight 1");
    assert!(report.violations.unwrap().corrupt > 0, "the canned batches carry no checksum");
}

#[test]
fn a_version_that_is_not_offered_is_a_clear_error() {
    let served = Served::start();
    let control = Control::connect(served.address).unwrap();
    assert!(control.require(0, "Produce", 9).is_ok());
    let error = control.require(0, "Produce", 13).unwrap_err().to_string();
    assert!(error.contains("Produce versions 9-9") && error.contains("speaks 13"), "{error}");
    let error = control.require(60, "DescribeCluster", 0).unwrap_err().to_string();
    assert!(error.contains("does not offer DescribeCluster"), "{error}");
}

#[test]
fn a_null_broker_that_delivers_passes_each_record_on_once() {
    let served = Served::with(NullBrokerSpec {
        partitions: 4,
        check_crc: true,
        fetch_bytes: 1,
        delivers: true,
        store: Some(store()),
    });
    for _ in 0..2 {
        let report = served.loadgen("e2e --records 640 --batch-records 8");
        assert!(report.is_clean(), "{}", report.table());
        // The measured window ends with the last acknowledgement, which can precede the last fetch.
        assert_eq!(report.meter.received_records_in_all, 640);
    }
}
