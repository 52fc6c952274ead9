//! The queue clients of one shard, so that operators can list and close them.
//!
//! A client is asked for its description only when needed, so the registry costs nothing per message.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};

pub(crate) use ::management::{ChannelInfo, ConnectionInfo, ConsumerInfo, MqttClient};
use runtime::Effects;

use super::access::User;
use crate::shard::services::ShardServices;

/// A connection of any queue protocol. The methods are called from other tasks of its shard.
pub(crate) trait Client {
    fn describe(&self) -> ConnectionInfo;

    /// `None` unless it is an MQTT client with a session.
    fn describe_mqtt(&self) -> Option<MqttClient> {
        None
    }

    /// Its user and its virtual host.
    fn login(&self) -> Option<(&User, &str)>;

    /// Start closing the connection, and give the client this reason.
    fn close(&self, reason: &str);
}

#[derive(Default)]
struct Registry {
    next_key: Cell<u64>,
    clients: RefCell<BTreeMap<u64, Weak<dyn Client>>>,
}

/// Keeps a client listed until it is dropped.
pub(crate) struct Registration {
    registry: Rc<Registry>,
    key: u64,
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.registry.clients.borrow_mut().remove(&self.key);
    }
}

pub(crate) fn register<E: Effects>(shard: &ShardServices<E>, client: Weak<dyn Client>) -> Registration {
    let registry = shard.extension(Registry::default);
    let key = registry.next_key.replace(registry.next_key.get() + 1);
    registry.clients.borrow_mut().insert(key, client);
    Registration { registry, key }
}

/// The clients that are registered now, oldest first. The caller may yield between items.
pub(crate) fn clients<E: Effects>(shard: &ShardServices<E>) -> impl Iterator<Item = Rc<dyn Client>> + use<E> {
    let registry = shard.extension(Registry::default);
    let mut remaining = 0..registry.next_key.get();
    std::iter::from_fn(move || {
        let clients = registry.clients.borrow();
        let (key, client) =
            clients.range(remaining.clone()).find_map(|(key, client)| Some((key, client.upgrade()?)))?;
        remaining.start = key + 1;
        Some(client)
    })
}
