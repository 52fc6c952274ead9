//! Many sessions with backlogs in little memory.

use std::collections::BTreeMap;
use std::ops::Range;

use queue_types::mqtt::*;
use queue_types::*;

use super::cluster::{connect, numbered, store_for};
use super::script::{Client, Script};
use crate::Config;
use crate::pipe::Output;
use crate::tests::fixtures::{number_of, publish, settle};
use crate::tests::single::Single;

fn client_ids() -> impl Iterator<Item = String> {
    (0..u32::MAX).map(|it| it.to_string()).filter(|it| store_for(it) == 0)
}

/// Offline subscribers in store 0, with 1 KiB of memory for each. Every page has to be read from the log.
fn offline(count: usize) -> (Script, Vec<Client>) {
    let mut it = Script::new(|id| Config {
        memory_bytes: if id == StoreId::Shared(0) { count << 10 } else { 1 << 20 },
        cache_bytes: 0,
        checkpoint_bytes: 64 << 10,
        ..Config::new(id)
    });
    it.nodes[0].store.set_mqtt_memory(usize::MAX, 0);
    let clients: Vec<_> = client_ids().take(count).map(|id| it.connect(0, connect(&id)).unwrap()).collect();
    for client in &clients {
        it.table.subscribe(client.got.claim.session);
        it.disconnect(client, false, None);
    }
    (it, clients)
}

/// Have a store route these messages to all subscribers.
fn broadcast(it: &mut Script, store: usize, numbers: Range<u64>, ttl_ms: Option<u64>) {
    for number in numbers {
        it.push((0, store), 0, publish(RECEIVED, numbered("t", number, false, ttl_ms), 0), None);
    }
    it.run();
    it.wait(2000);
}

fn backlog(it: &Script, client: &Client) -> u64 {
    it.nodes[0].store.queue_stats(client.got.claim.session).unwrap().ready
}

fn drain(it: &mut Script, client_id: &str) -> Vec<u64> {
    let (client, mut numbers) = (it.connect(0, connect(client_id)).unwrap(), Vec::new());
    while let sent @ [_, ..] = &it.deliveries()[..] {
        numbers.extend(sent.iter().map(|it| number_of(&it.message)));
        it.settle(&client, sent, Settlement::Ack);
    }
    numbers
}

#[test]
fn backlogs_block_no_publisher_and_only_long_absent_sessions_drop() {
    let (mut it, clients) = offline(4);
    (0..120).for_each(|round| broadcast(&mut it, 0, round * 10..round * 10 + 10, None));
    assert!(clients.iter().all(|client| backlog(&it, client) == 1200));
    it.wait(600_000);
    it.restart();
    let ids: Vec<_> = client_ids().take(2).collect();
    let recent = it.connect(0, Connect { prefetch: 1, ..connect(&ids[0]) }).unwrap();
    it.disconnect(&recent, false, None);
    it.deliveries();
    broadcast(&mut it, 0, 1200..1201, None);
    assert_eq!((it.nodes[0].store.stats().blocked, it.nodes[0].store.mqtt_stats().dropped), (None, 3));
    assert_eq!(drain(&mut it, &ids[0]), Vec::from_iter(0..1201));
    assert_eq!(drain(&mut it, &ids[1]), Vec::from_iter(0..1200));
}

#[test]
fn entries_expire_in_an_extended_page() {
    let (mut it, clients) = offline(2);
    for round in 0..20 {
        broadcast(&mut it, 0, round * 10..round * 10 + 10, (round % 2 == 1).then_some(9000));
    }
    it.wait(20_000);
    assert!(clients.iter().all(|client| backlog(&it, client) == 100));
    it.restart();
    let kept = (0..200).filter(|number| number % 20 < 10);
    assert!(drain(&mut it, &client_ids().next().unwrap()).into_iter().eq(kept));
}

#[test]
fn broadcasts_and_a_mass_reconnect_stay_near_the_budget() {
    let (mut it, clients) = offline(40);
    for store in [0, 1] {
        broadcast(&mut it, store, 0..60, Some(1 << 30));
        it.wait(60_000);
    }
    assert!(clients.iter().all(|client| backlog(&it, client) == 120));
    for id in client_ids().take(40) {
        it.connect(0, connect(&id)).unwrap();
    }
    let memory = it.nodes[0].store.stats().memory_bytes;
    assert!(memory < 40 * 3000, "{memory} bytes");

    let mut counts = BTreeMap::<_, u64>::new();
    while !it.outputs.is_empty() {
        for output in std::mem::take(&mut it.outputs) {
            let Output::Deliver(_, (queue, _), delivery) = output else { continue };
            let count = counts.entry(queue).or_default();
            assert_eq!(number_of(&delivery.message), *count % 60);
            *count += 1;
            it.push((0, 0), 0, settle(queue, delivery.entry, Settlement::Ack), None);
        }
        it.run();
    }
    assert_eq!(Vec::from_iter(counts.into_values()), [120; 40]);
    assert_eq!(it.nodes[0].store.stats().blocked, None);
}

#[test]
fn transfers_to_a_stalled_store_name_a_bounded_number_of_sessions() {
    let mut it = Script::new(Config::new);
    (1..=2000).for_each(|epoch| it.table.subscribe(session_id(0, epoch)));
    // The stores agree on their numbers with the first message.
    broadcast(&mut it, 1, 0..1, None);
    it.loses_transfers = true;
    broadcast(&mut it, 1, 1..50, None);
    assert_eq!(it.nodes[1].store.transfers_in_memory(), 33);
    it.loses_transfers = false;
    it.wait(10_000);
    assert_eq!(it.routed_numbers(), Vec::from_iter(0..50));
    assert_eq!(it.nodes[1].store.stats().transfers, 0);
}

#[test]
fn the_backlog_limit_applies_to_shared_subscriptions_but_not_to_other_queues() {
    let mut it = Single::cold();
    it.node.store.set_session_backlog(3, u64::MAX);
    for (has_mqtt_backlog, ready) in [(true, 3), (false, 5)] {
        let queue = it.declare(QueueSettings { has_mqtt_backlog, ..QueueSettings::default() });
        it.fill(queue, 0..5);
        assert_eq!(it.stats(queue).ready, ready);
    }
}

#[test]
fn abandoned_sessions_do_not_lock_out_transient_ones() {
    let (mut it, _) = offline(4);
    let store = &mut it.nodes[0].store;
    store.set_mqtt_memory(store.mqtt_stats().memory_bytes.try_into().unwrap(), 0);
    let request = connect(&client_ids().nth(4).unwrap());
    assert_eq!(it.connect(0, request.clone()).unwrap_err(), MqttOutcome::Full);
    assert!(it.connect(0, Connect { expiry_s: 0, ..request }).is_ok());
}
