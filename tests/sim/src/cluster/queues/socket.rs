//! The TCP connection of an AMQP or MQTT client. Each call returns `None` once the connection is over.

use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use model::NodeId;
use runtime::sim::SimEffects;
use runtime::{Clock, Effects, Net, Stream};

use crate::cluster::clients::Client;
use crate::cluster::stage::{Stage, within};

const CONNECT_TIME_MAX: Duration = Duration::from_secs(3);
const REPLY_TIME_MAX: Duration = Duration::from_secs(20);
/// How often a waiting client looks whether its broker has restarted. This stands in for heartbeats.
pub(super) const LIVENESS_INTERVAL: Duration = Duration::from_millis(500);

pub(super) struct Socket {
    pub(super) stage: Rc<Stage>,
    effects: SimEffects,
    /// The client and its broker, for the story.
    pub(super) name: String,
    broker: NodeId,
    /// How often the broker had ended when the client connected.
    broker_life: u64,
    stream: <<SimEffects as Effects>::Net as Net>::Stream,
    pub(super) input: BytesMut,
}

pub(super) fn any_broker(client: &mut Client) -> NodeId {
    NodeId(client.rng.usize(1..=client.stage.brokers.len()).try_into().expect("few brokers"))
}

impl Socket {
    pub(super) async fn open(client: &Client, broker: NodeId, port: u16) -> Option<Self> {
        let (stage, effects) = (Rc::clone(&client.stage), client.effects.clone());
        let address = SocketAddr::new(stage.brokers[usize::try_from(broker.0 - 1).ok()?].ip(), port);
        let broker_life = stage.rule.borrow().life_of(broker);
        let stream = within(&effects, CONNECT_TIME_MAX, effects.net().connect(address)).await?.ok()?;
        let name = format!("{} at {}", client.name, address.ip());
        Some(Self { stage, effects, name, broker, broker_life, stream, input: BytesMut::new() })
    }

    pub(super) async fn send(&self, parts: Vec<Bytes>) -> Option<()> {
        within(&self.effects, REPLY_TIME_MAX, self.stream.send(parts)).await?.ok()
    }

    /// Add to `input`. False after `timeout` without a byte.
    pub(super) async fn read(&mut self, timeout: Duration) -> Option<bool> {
        match within(&self.effects, timeout, self.stream.recv(BytesMut::with_capacity(64 << 10))).await {
            None => (self.stage.rule.borrow().life_of(self.broker) == self.broker_life).then_some(false),
            Some((Ok(1..), bytes)) => {
                self.input.extend_from_slice(&bytes);
                Some(true)
            }
            Some(_) => None,
        }
    }

    /// Count a [`LIVENESS_INTERVAL`] without the reply to a request. Too many in a calm cluster break the run.
    pub(super) fn keep_waiting(&self, waited: &mut Duration, request: &str) -> Option<()> {
        let is_calm = self.stage.was_calm(self.effects.clock().now().0);
        *waited = if is_calm { *waited + LIVENESS_INTERVAL } else { Duration::ZERO };
        if *waited >= REPLY_TIME_MAX {
            self.stage.oracle.broke("replies", format!("{} has no reply to {request}", self.name));
            return None;
        }
        Some(())
    }
}
