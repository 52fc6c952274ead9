//! The walk's devices and their connections. Every message has `QoS` 2 and a number of its own.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use queue_types::mqtt::*;
use queue_types::*;

use super::cluster::{Cluster, numbered};
use crate::tests::fixtures::{number_of, settle};

/// Messages whose number is a multiple of this are delayed.
const DELAYED_EVERY: u64 = 5;

pub(super) const fn delay_of(number: u64) -> u64 {
    if number.is_multiple_of(DELAYED_EVERY) { 700 } else { 0 }
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Packet {
    Connack(QueueId),
    Publish(u16, u64),
    Pubrec(u16),
    Pubrel(u16),
    Pubcomp(u16),
}

/// What an answer leads to.
#[derive(Debug, Clone, Copy)]
pub(super) enum Token {
    Connect,
    Send(Packet),
    WillDiscarded,
    /// The number of the retained message that a read must find.
    Read(u64),
}

/// What the devices may and must receive.
#[derive(Debug, Default)]
pub(super) struct Oracle {
    /// By message number.
    pub(super) not_before: Vec<u64>,
    /// The publishing device of each message whose order is kept.
    pub(super) publishers: BTreeMap<u64, usize>,
    pub(super) required: BTreeSet<u64>,
    pub(super) forbidden: BTreeSet<u64>,
}

impl Oracle {
    pub(super) fn new_number(&mut self, not_before: u64) -> u64 {
        self.not_before.push(not_before);
        self.not_before.len() as u64 - 1
    }
}

/// A client that follows the standard.
#[derive(Debug, Default)]
pub(super) struct Device {
    pub(super) connection: Option<u64>,
    pub(super) has_connack: bool,
    pub(super) session: Option<QueueId>,
    /// The packets to repeat on a new connection, in order.
    pub(super) outbound: Vec<(u16, Packet)>,
    pub(super) inbound: BTreeSet<u16>,
    pub(super) received: BTreeSet<u64>,
    last_from: BTreeMap<usize, u64>,
}

impl Device {
    /// Returns its response.
    pub(super) fn handle(&mut self, packet: Packet, oracle: &mut Oracle, now_ms: u64) -> Vec<Packet> {
        match packet {
            Packet::Connack(session) => {
                self.has_connack = true;
                if self.session.replace(session) != Some(session) {
                    self.outbound.clear();
                    self.inbound.clear();
                }
                self.outbound.iter().map(|(_, packet)| *packet).collect()
            }
            Packet::Publish(id, number) => {
                if self.inbound.insert(id) {
                    assert!(self.received.insert(number), "message {number} arrived twice");
                    assert!(
                        now_ms >= oracle.not_before[usize::try_from(number).unwrap()],
                        "{number} is early"
                    );
                    let last =
                        oracle.publishers.get(&number).and_then(|&it| self.last_from.insert(it, number));
                    assert!(last < Some(number), "message {number} arrived after {last:?}");
                }
                vec![Packet::Pubrec(id)]
            }
            Packet::Pubrel(id) => {
                self.inbound.remove(&id);
                vec![Packet::Pubcomp(id)]
            }
            Packet::Pubrec(id) => {
                let (_, pending) = self.outbound.iter_mut().find(|it| it.0 == id).unwrap();
                if let Packet::Publish(_, number) = std::mem::replace(pending, Packet::Pubrel(id)) {
                    oracle.required.insert(number);
                }
                vec![*pending]
            }
            Packet::Pubcomp(id) => {
                self.outbound.retain(|it| it.0 != id);
                Vec::new()
            }
        }
    }
}

/// The gateway's side of a connection. It lives on for a while after its device has left. Its id is the number of its will.
#[derive(Debug)]
pub(super) struct Connection {
    pub(super) device: usize,
    pub(super) route: (usize, usize),
    pub(super) request: Connect,
    pub(super) claim: Option<Claim>,
    pub(super) must_connect: bool,
    pub(super) is_cancelled: bool,
    pub(super) input: VecDeque<Packet>,
    pub(super) output: VecDeque<Packet>,
    pub(super) entries: BTreeMap<u16, EntryId>,
}

impl Connection {
    pub(super) fn send(
        &self,
        cluster: &mut Cluster<Token>,
        command: impl Into<Command>,
        token: Option<Token>,
    ) {
        cluster.push(self.route, self.request.consumer.0, command.into(), token);
    }

    /// Act on what the device has sent.
    pub(super) fn read(&mut self, cluster: &mut Cluster<Token>) {
        if std::mem::take(&mut self.must_connect) {
            self.send(cluster, MqttCommand::Connect(Box::new(self.request.clone())), Some(Token::Connect));
        }
        while let Some((claim, packet)) = self.claim.zip(self.input.pop_front()) {
            let (command, response) = match packet {
                Packet::Publish(packet_id, number) => {
                    let (message, delay_ms) = (numbered("t", number, false, None), delay_of(number));
                    (MqttCommand::Receive { claim, packet_id, message, delay_ms }, Packet::Pubrec(packet_id))
                }
                Packet::Pubrel(packet_id) => {
                    (MqttCommand::Release { claim, packet_id }, Packet::Pubcomp(packet_id))
                }
                Packet::Pubrec(id) => {
                    let (entry, stage) = (self.entries[&id], Stage::AwaitsPubcomp);
                    (MqttCommand::Advance { claim, entry, stage }, Packet::Pubrel(id))
                }
                Packet::Pubcomp(id) => {
                    let entry = self.entries.remove(&id).unwrap();
                    self.send(cluster, settle(claim.session, entry, Settlement::Ack), None);
                    continue;
                }
                Packet::Connack(_) => unreachable!("only gateways send it"),
            };
            self.send(cluster, command, Some(Token::Send(response)));
        }
    }

    pub(super) fn deliver(&mut self, delivery: &Delivery) {
        let id = packet_id(delivery.entry);
        assert!(self.claim.is_some(), "a delivery precedes the answer to Connect");
        assert_eq!(self.entries.insert(id, delivery.entry), None, "packet id {id} is in use");
        self.output.push_back(match Stage::of(delivery.failures) {
            Stage::AwaitsPubcomp => Packet::Pubrel(id),
            _ => Packet::Publish(id, number_of(&delivery.message)),
        });
    }

    /// Send a message as if it were retained.
    pub(super) fn track(&mut self, cluster: &mut Cluster<Token>, number: u64) {
        let Some(claim) = self.claim else { return };
        let packet_id = GATEWAY_PACKET_IDS.start() + u16::try_from(number).unwrap();
        self.entries.insert(packet_id, tracked_entry(packet_id));
        let track = Track {
            claim,
            packet_id,
            stage: Stage::AwaitsPubrec,
            message: numbered("t", number, true, None),
        };
        self.send(
            cluster,
            MqttCommand::Track(Box::new(track)),
            Some(Token::Send(Packet::Publish(packet_id, number))),
        );
    }
}
