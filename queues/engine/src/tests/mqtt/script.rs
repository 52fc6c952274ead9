//! Helpers for scripted tests, in which each step runs until the cluster is idle.

use std::ops::Range;

use queue_types::mqtt::*;
use queue_types::*;

use super::cluster::{Cluster, STORES, numbered, store_for};
use crate::pipe::Output;
use crate::tests::fixtures::{number_of, publish, settle};

pub(super) type Script = Cluster<()>;

/// A connection, with its gateway and home store.
#[derive(Debug)]
pub(super) struct Client {
    pub(super) route: (usize, usize),
    pub(super) got: Connected,
}

impl Script {
    pub(super) fn answer(&mut self) -> Option<MqttOutcome> {
        match self.outputs.extract_if(.., |it| matches!(it, Output::Answered(..))).next() {
            Some(Output::Answered(_, (), Some(Outcome::Mqtt(outcome)))) => Some(outcome),
            Some(Output::Answered(_, (), None)) => None,
            other => panic!("expected an MQTT answer, got {other:?}"),
        }
    }

    pub(super) fn call(&mut self, route: (usize, usize), command: MqttCommand) -> Option<MqttOutcome> {
        self.push(route, 0, command.into(), Some(()));
        self.run();
        self.answer()
    }

    pub(super) fn connect(&mut self, gateway: usize, connect: Connect) -> Result<Client, MqttOutcome> {
        let route = (gateway, store_for(&connect.client_id));
        let consumer = ConsumerId(self.nodes[route.1].end());
        match self.call(route, MqttCommand::Connect(Box::new(Connect { consumer, ..connect }))).unwrap() {
            MqttOutcome::Connected(got) => Ok(Client { route, got: *got }),
            refusal => Err(refusal),
        }
    }

    pub(super) fn disconnect(
        &mut self,
        client: &Client,
        sends_will: bool,
        expiry_s: Option<u32>,
    ) -> Option<MqttOutcome> {
        let Connected { claim, consumer, .. } = client.got;
        self.call(client.route, MqttCommand::Disconnect { claim, consumer, sends_will, expiry_s })
    }

    pub(super) fn fill(&mut self, client: &Client, numbers: Range<u64>, ttl_ms: Option<u64>) {
        for number in numbers {
            let command = publish(client.got.claim.session, numbered("t", number, false, ttl_ms), 0);
            self.push(client.route, 0, command, None);
        }
        self.run();
    }

    pub(super) fn deliveries(&mut self) -> Vec<Delivery> {
        let delivery =
            |output| if let Output::Deliver(_, _, delivery) = output { Some(delivery) } else { None };
        self.outputs.drain(..).filter_map(delivery).collect()
    }

    pub(super) fn delivered_numbers(&mut self) -> Vec<u64> {
        self.deliveries().iter().map(|it| number_of(&it.message)).collect()
    }

    pub(super) fn settle(&mut self, client: &Client, deliveries: &[Delivery], how: Settlement) {
        for delivery in deliveries {
            self.push(client.route, 0, settle(client.got.claim.session, delivery.entry, how), None);
        }
        self.run();
    }

    pub(super) fn was_cancelled(&self, client: &Client) -> bool {
        self.outputs.contains(&Output::Cancelled(0, client.got.consumer))
    }

    pub(super) fn routed_numbers(&self) -> Vec<u64> {
        self.routed.iter().map(number_of).collect()
    }

    pub(super) fn restart(&mut self) {
        (0..STORES).for_each(|store| self.fail_over(store));
        self.run();
    }

    pub(super) fn retain(&mut self, message: Message) -> Option<MqttOutcome> {
        let store = store_for(str::from_utf8(message.mqtt().unwrap().0.topic).unwrap());
        self.call((0, store), MqttCommand::Retain(message))
    }

    /// The numbers of the matching retained messages, ascending.
    pub(super) fn retained(&mut self, filter: &str) -> Vec<u64> {
        let mut numbers = Vec::new();
        for store in 0..STORES {
            let mut next = Some("".into());
            while let Some(from) = next {
                let outcome =
                    self.call((0, store), MqttCommand::ReadRetained { filter: filter.into(), from });
                let Some(MqttOutcome::Retained(page)) = outcome else { panic!("{outcome:?}") };
                assert!(
                    page.items.iter().rev().skip(1).map(|it| it.as_bytes().len()).sum::<usize>() < 64 << 10
                );
                numbers.extend(page.items.iter().map(number_of));
                next = page.next;
            }
        }
        numbers.sort_unstable();
        numbers
    }
}

/// A topic whose retained message is not in this client's home store.
pub(super) fn topic_away_from(client_id: &str) -> String {
    (0..99).map(|it| format!("state/{it}")).find(|topic| store_for(topic) != store_for(client_id)).unwrap()
}
