use std::collections::BTreeMap;

use fastrand::Rng;

use super::*;
use crate::mutant::{Mutant, plant};

fn random_line(random: &mut Rng) -> String {
    let (x, y, q) = (random.u8(..3), random.u8(..3), random.u8(..3));
    let kind =
        pick(random, &["topic", "direct auto-delete", "x-delayed-message x-delayed-type=topic auto-delete"]);
    let key = pick(random, &["a.b", "a.#", "k n=1", "k n=1L"]);
    match random.u8(..60) {
        0 => "drop".into(),
        1..6 => format!("vhost {x}"),
        6..8 => format!("delete x{x}"),
        8..11 => format!("remove q{q}"),
        11..13 => format!("unset p{x}"),
        13 => format!("policy p{x} . {y} max-length={q}"),
        14 => format!("policy p{x} . {y} dead-letter-exchange=x{q}"),
        15..22 => format!("exchange x{x} {kind}"),
        22 => format!("exchange x{x} {kind} alternate-exchange=x{y}"),
        23..29 => format!("queue q{q} {}", pick(random, &["durable", "durable", "exclusive"])),
        29..31 => {
            format!("queue q{q} {} x-dead-letter-exchange=x{x}", pick(random, &["durable", "exclusive"]))
        }
        31..36 => format!("bind x{x} x{y} {key} to-exchange"),
        36..45 => format!("unbind x{x} q{q} {key}"),
        _ => format!("bind x{x} q{q} {key}"),
    }
}

/// Replay a log that is compacted up to a random point. Before a second point, some superseded records remain, as when compaction
/// overtakes the reader. Old tombstones are gone unless such a record needs them.
fn replay_compacted(log: &[Record], random: &mut Rng) -> RoutingTable {
    let log: Vec<_> = log.iter().map(Record::to_log).collect();
    let cleaned = if random.bool() { log.len() } else { random.usize(..=log.len()) };
    let overtaken = if random.bool() { 0 } else { random.usize(..=cleaned) };
    let latest: BTreeMap<_, _> = log[..cleaned].iter().enumerate().map(|(at, (key, _))| (key, at)).collect();
    let mut table = RoutingTable::default();
    for (at, (key, value)) in log.iter().enumerate() {
        if !(overtaken..cleaned).contains(&at) || (latest[key] == at && (value.is_some() || overtaken > 0)) {
            table.apply(Record::from_log(key, value.as_deref()).unwrap());
        }
    }
    table
}

/// Whether a restart gives the table that losing all connections would have given.
fn survives_compaction(seed: u64) -> bool {
    let (random, mut broker) = (&mut Rng::with_seed(seed), Broker::new(""));
    for _ in 0..150 {
        broker.vhost = pick(random, &["/", "/", "v"]);
        broker.author = author(
            pick(random, &["", "ann", "bob"]),
            [None, Some(&[][..]), Some(&["ann"])][random.usize(..3)],
        );
        let _may_be_refused = broker.ask(&random_line(random));
    }
    let mut restarted = Broker { table: replay_compacted(&broker.log, random), ..Broker::new("") };
    let version = restarted.table.version();
    assert!(
        broker.log.iter().all(|record| !matches!(record, Record::Queue(queue) if queue.id.0 >= version.0))
    );
    restarted.change(&Change::CleanUp { lost: Vec::new() }).unwrap();
    broker.run("release");
    contents(&restarted.table) == contents(&broker.table) && restarted.table.queues == broker.table.queues
}

#[test]
fn a_compacted_log_gives_the_same_table() {
    assert_eq!((0..200).find(|seed| !survives_compaction(*seed)), None);
}

#[test]
fn a_tombstone_for_the_default_vhost_is_caught() {
    plant(Some(Mutant::ForgetsDeletedDefault));
    assert!(!(0..200).all(survives_compaction));
}

#[test]
fn the_stored_format_is_stable() {
    let broker = Broker::new(
        "vhost d; exchange x x-delayed-message auto-delete x-delayed-type=topic; queue q durable x-queue-type=quorum;
         queue s durable x-queue-type=stream; bind x q k a=1 b=[2L,true,void]; policy p . 1 expires=2 operator; remove q",
    );
    let show = |(key, value): (bytes::Bytes, Option<bytes::Bytes>)| {
        format!("{key:x}:{:x}\n", value.unwrap_or_default())
    };
    let log: String = broker.log.iter().map(Record::to_log).map(show).collect();
    assert_eq!(log, include_str!("format_1.txt"));
    assert_eq!(&*names::stream_topic("/", "a:b"), "a-b-4ce4dee9181961ff");
}

#[test]
fn damaged_and_newer_records_are_errors() {
    for record in Broker::new("queue q a=[1,b]; bind amq.topic q k").log {
        let value = encode(&record);
        assert!((0..value.len()).all(|end| decode::<Record>(&value[..end]) == Err(FormatError::Malformed)));
    }
    assert_eq!(Record::from_log(&[2, 0], None), Err(FormatError::Unsupported(2)));
}
