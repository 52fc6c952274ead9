//! Finds the listeners that other machines can use without a login, or with the password guest.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use runtime::Effects;

use crate::config::{BrokerConfig, ListenerKind, QueueProtocol};
use crate::health::{Kind, Subject};
use crate::shard::services::ShardServices;

/// The listeners that are bound beyond loopback. It is an extension of shard 0.
pub(super) struct Exposed(Vec<(String, SocketAddr)>);

impl Exposed {
    /// From the bound addresses: those of `listeners` in their order, and those for queues.
    pub(super) fn new(
        config: &BrokerConfig,
        kafka: &[SocketAddr],
        queues: &[(&'static ListenerKind, SocketAddr)],
    ) -> Self {
        let kafka = config.opened_listeners().map(|it| it.name.clone()).zip(kafka.iter().copied());
        let all = kafka.chain(queues.iter().map(|(kind, address)| (kind.name.to_owned(), *address)));
        Self(all.filter(|(_, address)| !address.ip().to_canonical().is_loopback()).collect())
    }

    /// Each listener that is open, and what a client can do there.
    pub(super) fn open<E: Effects>(&self, shard: &ShardServices<E>) -> Vec<(String, String)> {
        let (config, image) = (shard.config(), shard.image());
        let security = config.security();
        // A stored user replaces the default one.
        let guest = security.guest().filter(|name| !image.access().users.contains(name));
        let describe = |(name, address): &(String, SocketAddr)| {
            let authenticates = security.listeners.get(name).is_some_and(|it| it.server.authenticates());
            let protocol = ListenerKind::named(name).map(|it| it.protocol);
            let refuses_guest = protocol == Some(QueueProtocol::Management) && config.has_console_oidc();
            let what = match (protocol, guest) {
                _ if authenticates => return None,
                (None, _) => "needs no login".to_owned(),
                (Some(QueueProtocol::Mqtt), _) if config.mqtt_allows_anonymous() => {
                    "needs no login".to_owned()
                }
                (_, Some(user)) if !refuses_guest => format!("accepts user {user} with the password guest"),
                _ => return None,
            };
            Some((format!("listener {name} on {address}"), what))
        };
        self.0.iter().filter_map(describe).collect()
    }
}

/// Update this node's problems.
pub(super) fn review<E: Effects>(shard: &ShardServices<E>) {
    if let Some(exposed) = shard.existing_extension::<Exposed>() {
        let found = exposed.open(shard).into_iter().map(|(listener, what)| (Subject::from(&*listener), what));
        shard.replicas.problems().replace(Kind::OpenListener, BTreeMap::from_iter(found));
    }
}
