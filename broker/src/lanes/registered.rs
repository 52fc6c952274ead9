//! Leaders where the metadata says that they are.

use std::io;
use std::rc::Rc;
use std::sync::Arc;

use model::{BrokerEpoch, NodeId};
use replication::link::{Identity, Purpose};
use runtime::Effects;

use super::Dial;
use crate::peers::{Dialer, PeerConnection, PeerError};
use crate::replicas::ReplicaManager;
use crate::transport::Channel;

/// Dials brokers at the addresses that they have registered.
pub struct Registered<E: Effects> {
    replicas: Rc<ReplicaManager<E>>,
    identity: Arc<Identity>,
}

impl<E: Effects> Registered<E> {
    /// For a shard of the broker `identity`.
    #[must_use]
    pub const fn new(replicas: Rc<ReplicaManager<E>>, identity: Arc<Identity>) -> Self {
        Self { replicas, identity }
    }
}

impl<E: Effects> Dial<E> for Registered<E> {
    type Transport = Channel<E>;

    async fn dial(&self, leader: NodeId) -> Result<PeerConnection<E, Channel<E>>, PeerError> {
        let image = self.replicas.image();
        let endpoint = image.broker(leader).and_then(|broker| broker.endpoints.first());
        let unknown = || io::Error::new(io::ErrorKind::NotFound, format!("node {leader} is not registered"));
        let endpoint = endpoint.ok_or_else(unknown)?;
        let address = (&*endpoint.host, endpoint.port);
        // A directory that has nothing but the metadata is not registered.
        let directory = self.replicas.working_directory().unwrap_or(self.identity.directory);
        let dialer = Dialer::new(&self.replicas.config());
        dialer.learn(&endpoint.listener, &endpoint.host, endpoint.port);
        dialer
            .dial(
                self.replicas.effects(),
                &Identity { directory, ..Identity::clone(&self.identity) },
                Purpose::Lane,
                address,
                Some(leader),
            )
            .await
    }

    fn broker_epoch(&self) -> BrokerEpoch {
        let image = self.replicas.image();
        image.broker(self.identity.node_id).map_or(BrokerEpoch(-1), |broker| broker.epoch)
    }
}
