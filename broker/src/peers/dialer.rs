//! Connects to other nodes with the security of the listener at their address.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use model::NodeId;
use replication::link::{Identity, Purpose};
use runtime::Effects;

use super::dial::dial_secured;
use super::{PeerConnection, PeerError};
use crate::config::BrokerConfig;
use crate::transport::Channel;

/// Nodes may use different listeners for a while, as when a cluster is secured by rolling restarts. So the listener is found for each address.
/// The default connects in plaintext.
#[derive(Default)]
pub(crate) struct Dialer {
    config: Option<Arc<BrokerConfig>>,
    /// The listener at each address that a broker has registered.
    listeners: RefCell<BTreeMap<(String, u16), String>>,
}

impl Dialer {
    pub(crate) fn new(config: &Arc<BrokerConfig>) -> Self {
        Self { config: Some(Arc::clone(config)), listeners: RefCell::default() }
    }

    /// Note which listener a broker has at an address.
    pub(crate) fn learn(&self, listener: &str, host: &str, port: u16) {
        self.listeners.borrow_mut().insert((host.to_owned(), port), listener.to_owned());
    }

    /// As [`super::dial`], with TLS and SASL where the listener has them.
    pub(crate) async fn dial<E: Effects>(
        &self,
        effects: &E,
        me: &Identity,
        purpose: Purpose,
        address: (&str, u16),
        expected: Option<NodeId>,
    ) -> Result<PeerConnection<E, Channel<E>>, PeerError> {
        let security =
            self.config.as_ref().map(|config| config.security().dialing(&self.listener_at(config, address)));
        let security = security.transpose().map_err(io::Error::other)?.flatten();
        dial_secured(effects, me, purpose, address, expected, security.as_deref()).await
    }

    fn listener_at(&self, config: &BrokerConfig, (host, port): (&str, u16)) -> String {
        let registered = self.listeners.borrow().get(&(host.to_owned(), port)).cloned();
        let is_listed = config
            .quorum()
            .controllers
            .iter()
            .any(|it| it.host.eq_ignore_ascii_case(host) && it.port == port);
        let has_port =
            |own: &&crate::config::Listener| config.advertised_for(&own.name).unwrap_or(own).port == port;
        let by_port =
            || config.opened_listeners().find(has_port).filter(|_| !is_listed).map(|own| own.name.clone());
        registered
            .filter(|name| config.security().knows(name))
            .or_else(by_port)
            .unwrap_or_else(|| config.quorum_listener_name())
    }
}
