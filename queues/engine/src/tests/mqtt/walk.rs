//! Devices publish to each other while connections, links, gateways and leaders fail at random.

use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::panic::catch_unwind;

use queue_types::mqtt::*;
use queue_types::*;

use super::cluster::{Cluster, GATEWAYS, STORES, connect, numbered, store_for, tiny};
use super::walk_clients::{Connection, Device, Oracle, Packet, Token, delay_of};
use crate::pipe::Output;
use crate::tests::fixtures::{from_env, number_of};
use crate::{Config, Mutant, plant};

const STEPS: usize = 2500;
const DEVICES: usize = 3;
/// The first devices never end their sessions, so they must receive everything.
const STEADY: usize = 2;
/// The gateway that writes and reads retained messages. It never crashes.
const RETAINER: usize = GATEWAYS - 1;

struct Walk {
    random: fastrand::Rng,
    cluster: Cluster<Token>,
    oracle: Oracle,
    devices: [Device; DEVICES],
    client_ids: [String; DEVICES],
    connections: BTreeMap<u64, Connection>,
    retained: BTreeMap<String, u64>,
    /// The newest epoch that each device has been given.
    epochs: [u64; DEVICES],
}

impl Walk {
    fn new(seed: u64) -> Self {
        let mut random = fastrand::Rng::with_seed(seed);
        let (cache_bytes, work_per_poll) = (random.usize(..2) << 16, 2 << random.usize(..6));
        let cluster = Cluster::new(|id| Config { cache_bytes, work_per_poll, ..tiny(id) });
        let (oracle, devices, connections, retained, epochs) = Default::default();
        let client_ids = std::array::from_fn(|device| format!("{seed}-{device}"));
        Self { random, cluster, oracle, devices, client_ids, connections, retained, epochs }
    }

    /// Without `is_rough`, there are fewer faults and so more messages.
    fn step(&mut self, is_rough: bool) {
        let (store, gateway, device) =
            (self.random.usize(..STORES), self.random.usize(..GATEWAYS), self.random.usize(..DEVICES));
        let connection = self.random.choice(self.connections.keys().copied());
        match (self.random.u32(..1000), connection) {
            (0..300, _) => drop(self.cluster.exchange(gateway, store, self.random.usize(..12))),
            (300..520, _) => drop(self.cluster.poll(store)),
            (520..620, _) => drop(self.cluster.nodes[store].commit(self.random.usize(..30))),
            (620..740, Some(id)) => self.run_connection(id),
            (740..860, _) => self.run_device(device),
            (860..900, _) => self.publish(device),
            (900..950, _) => self.cluster.now_ms += self.random.u64(..300),
            (950..960, _) => self.use_retained(),
            (960..964, Some(id)) => {
                self.connections.get_mut(&id).unwrap().track(&mut self.cluster, self.oracle.new_number(0));
            }
            _ if !is_rough && self.random.u8(..3) > 0 => {}
            (964..969, Some(id)) => self.close(id, store == 0),
            (969..977, _) if self.devices[device].has_connack => self.devices[device].connection = None,
            (977..985, _) => self.cluster.break_link(gateway, store),
            (985..993, _) => self.cluster.fail_over(store),
            (993..996, _) if gateway != RETAINER => self.crash(gateway),
            _ => {}
        }
        self.handle_outputs();
        self.cluster.check_invariants();
    }

    fn crash(&mut self, gateway: usize) {
        self.cluster.crash(gateway);
        self.connections.retain(|_, it| it.route.0 != gateway);
    }

    fn open(&mut self, device: usize) {
        let (delay_s, is_steady) = (self.random.u32(..2) * 3, device < STEADY);
        let id = self
            .oracle
            .new_number(self.cluster.now_ms + if is_steady { u64::from(delay_s) * 1000 } else { 0 });
        let request = Connect {
            clean_start: !is_steady && self.random.bool(),
            expiry_s: if is_steady { u32::MAX } else { 1 },
            will: Some((numbered(&format!("will/{}", id % 4), id, self.random.bool(), None), delay_s)),
            consumer: ConsumerId(id),
            prefetch: self.random.u16(1..20),
            ..connect(&self.client_ids[device])
        };
        let connection = Connection {
            device,
            route: (self.random.usize(..GATEWAYS), store_for(&request.client_id)),
            request,
            claim: None,
            must_connect: true,
            is_cancelled: false,
            input: VecDeque::new(),
            output: VecDeque::new(),
            entries: BTreeMap::new(),
        };
        self.connections.insert(id, connection);
        (self.devices[device].connection, self.devices[device].has_connack) = (Some(id), false);
    }

    fn close(&mut self, id: u64, sends_will: bool) {
        let Some(claim) = self.connections[&id].claim else { return };
        let command = MqttCommand::Disconnect { claim, consumer: ConsumerId(id), sends_will, expiry_s: None };
        let connection = self.connections.remove(&id).unwrap();
        // The Disconnect of a replaced connection must not discard any will.
        if !sends_will && claim.epoch == self.epochs[connection.device] {
            self.oracle.required.remove(&id);
        }
        connection.send(&mut self.cluster, command, (!sends_will).then_some(Token::WillDiscarded));
    }

    fn run_connection(&mut self, id: u64) {
        let connection = self.connections.get_mut(&id).unwrap();
        // Some connections are slow once their device has left, so that takeovers do not wait for them.
        if self.devices[connection.device].connection != Some(id)
            && id.is_multiple_of(2)
            && self.random.u8(..10) > 0
        {
            return;
        }
        connection.read(&mut self.cluster);
        if connection.is_cancelled {
            self.close(id, true);
        }
    }

    fn run_device(&mut self, index: usize) {
        let device = &mut self.devices[index];
        let Some(connection) = device.connection.and_then(|id| self.connections.get_mut(&id)) else {
            return self.open(index);
        };
        while let Some(packet) = connection.output.pop_front() {
            connection.input.extend(device.handle(packet, &mut self.oracle, self.cluster.now_ms));
        }
    }

    fn publish(&mut self, index: usize) {
        let device = &mut self.devices[index];
        if let Some(connection) = device.connection.and_then(|id| self.connections.get_mut(&id))
            && device.has_connack
            && let Some(id) = (1..4).find(|&id| device.outbound.iter().all(|it| it.0 != id))
        {
            let delay_ms = delay_of(self.oracle.not_before.len() as u64);
            let number = self.oracle.new_number(self.cluster.now_ms + delay_ms);
            self.oracle.publishers.extend((delay_ms == 0).then_some((number, index)));
            device.outbound.push((id, Packet::Publish(id, number)));
            connection.input.push_back(Packet::Publish(id, number));
        }
    }

    fn use_retained(&mut self) {
        let topic = format!("state/{}", self.random.u8(..4));
        let route = (RETAINER, store_for(&topic));
        if let Some(&number) = self.retained.get(&topic).filter(|_| self.random.bool()) {
            let read = MqttCommand::ReadRetained { filter: topic.as_str().into(), from: topic.into() };
            self.cluster.push(route, u64::MAX, read.into(), Some(Token::Read(number)));
        } else {
            let number = self.oracle.new_number(0);
            self.cluster.push(
                route,
                u64::MAX,
                MqttCommand::Retain(numbered(&topic, number, true, None)).into(),
                None,
            );
            self.retained.insert(topic, number);
        }
    }

    fn handle_outputs(&mut self) {
        for output in mem::take(&mut self.cluster.outputs) {
            match output {
                Output::Answered(id, token, None) => self.answered(id, token, None),
                Output::Answered(id, token, Some(Outcome::Mqtt(outcome))) => {
                    self.answered(id, token, Some(outcome))
                }
                Output::Deliver(id, _, delivery) => {
                    self.connections.entry(id).and_modify(|it| it.deliver(&delivery));
                }
                Output::Cancelled(id, _) => {
                    self.connections.entry(id).and_modify(|it| it.is_cancelled = true);
                }
                _ => {}
            }
        }
    }

    fn answered(&mut self, id: u64, token: Token, outcome: Option<MqttOutcome>) {
        match (token, outcome, self.connections.get_mut(&id)) {
            (Token::Connect, Some(MqttOutcome::Retry), Some(it)) => it.must_connect = true,
            (Token::Connect, Some(MqttOutcome::Connected(got)), Some(it)) => {
                assert!(!(got.is_present && it.request.clean_start), "a clean start has resumed a session");
                let known = self.devices[it.device].session.filter(|_| it.device < STEADY);
                assert!(
                    known.is_none_or(|known| got.is_present && known == got.claim.session),
                    "a session is lost"
                );
                assert!(mem::replace(&mut self.epochs[it.device], got.claim.epoch) < got.claim.epoch);
                it.claim = Some(got.claim);
                it.output.push_back(Packet::Connack(got.claim.session));
                self.cluster.table.subscribe(got.claim.session);
                self.oracle.required.extend(matches!(it.request.will, Some((_, 0))).then_some(id));
            }
            (Token::Send(packet), None, Some(it)) => it.output.push_back(packet),
            (Token::WillDiscarded, None, _) => drop(self.oracle.forbidden.insert(id)),
            (Token::Send(_), None, None)
            | (Token::Send(_) | Token::WillDiscarded, Some(MqttOutcome::Stale), _) => {}
            (Token::Read(number), Some(MqttOutcome::Retained(page)), _) => {
                let found: Vec<_> = page.items.iter().map(number_of).collect();
                assert!(
                    found == [number] || (found.is_empty() && page.next.is_some()),
                    "{found:?} is retained, not {number}"
                );
            }
            other => panic!("unexpected answer: {other:?}"),
        }
    }

    /// Run without faults until no packet has moved for this long.
    fn calm(&mut self, quiet_ms: u64) {
        let mut end = self.cluster.now_ms + quiet_ms;
        for _ in 0..2000 {
            (0..DEVICES).for_each(|device| self.run_device(device));
            for id in self.connections.keys().copied().collect::<Vec<_>>() {
                self.run_connection(id);
            }
            self.cluster.run();
            if !self.cluster.outputs.is_empty() {
                end = self.cluster.now_ms + quiet_ms;
            } else if self.cluster.now_ms >= end {
                return;
            }
            self.cluster.now_ms += if self.cluster.outputs.is_empty() { 1000 } else { 50 };
            self.handle_outputs();
        }
        panic!("the devices never become idle");
    }

    fn check_end(&mut self) {
        for id in self.devices.iter().filter_map(|device| device.connection) {
            self.oracle.required.remove(&id);
            self.oracle.forbidden.insert(id);
        }
        for (index, device) in self.devices.iter().enumerate() {
            assert!(
                device.has_connack && device.outbound.is_empty() && device.inbound.is_empty(),
                "{device:?} is stuck"
            );
            assert!(device.received.is_disjoint(&self.oracle.forbidden), "a discarded will has arrived");
            let lost = self.oracle.required.difference(&device.received).next();
            assert!(index >= STEADY || lost.is_none(), "message {lost:?} is lost");
        }
        assert_eq!(self.cluster.table.sessions, self.devices.iter().filter_map(|it| it.session).collect());
        for store in 0..STORES {
            self.cluster.fail_over(store);
            for (id, it) in self.cluster.nodes[store].store.all_queue_stats(QueueId(0)) {
                assert_eq!([it.ready, it.unacked, it.delayed, it.outbox], [0; 4], "{id:?} is not drained");
                assert!(
                    !is_session(id) || self.cluster.table.sessions.contains(&id),
                    "ended {id:?} has a queue"
                );
            }
        }
    }
}

fn passes(seed: u64) -> bool {
    catch_unwind(|| {
        let mut walk = Walk::new(seed);
        walk.calm(0);
        (0..STEPS).for_each(|_| walk.step(seed.is_multiple_of(2)));
        walk.calm(12_000);
        walk.check_end();
    })
    .is_ok()
}

#[test]
fn walks_keep_the_invariants() {
    let first = from_env("QUEUE_SEED", 0);
    let failed: Vec<u64> =
        (first..first + from_env("QUEUE_WALKS", 30)).filter(|&seed| !passes(seed)).take(10).collect();
    assert!(failed.is_empty(), "these seeds fail: {failed:?}");
}

#[test]
fn walks_catch_each_planted_bug() {
    for mutant in [
        Mutant::PubrecBeforeCommit,
        Mutant::PubrelBeforeCommit,
        Mutant::AcceptsOldSessionEpoch,
        Mutant::ForgetsPacketIds,
        Mutant::ForgetsPubrec,
        Mutant::CleanStartResumes,
        Mutant::IgnoresWillDelay,
        Mutant::NoWillForLostGateway,
        Mutant::WillsNotMarked,
        Mutant::RetainedNotMarked,
    ] {
        plant(Some(mutant));
        let seed = (0..300).find(|&seed| !passes(seed));
        plant(None);
        println!("{mutant:?} is caught by seed {seed:?}");
        assert!(seed.is_some_and(passes), "{mutant:?} is not caught");
    }
}
