//! The nodes that a new node asks to join: those of `--join`, or the controllers that Kafka's quorum settings name.

use std::net::{IpAddr, SocketAddr};

use super::founding::{Address, Bootstrap};
use super::start::StartOptions;
use crate::config::{Listener, NodeRole};

/// Whom a node without metadata asks, and where the others reach it.
pub(super) struct Contacts<'a> {
    pub(super) bootstrap: Bootstrap,
    /// For each address of the list, whether the settings show that it is this node's.
    pub(super) is_here: Vec<bool>,
    /// The socket address of the listener at which the quorum reaches this node.
    pub(super) socket: SocketAddr,
    /// The advertised address of that listener.
    pub(super) advertised: Option<&'a Listener>,
}

impl<'a> Contacts<'a> {
    /// `None` if the node is to start alone.
    pub(super) fn of(options: &'a StartOptions) -> Option<Self> {
        let (config, quorum) = (&options.config, options.config.quorum());
        let opened = config.opened_listeners().zip(options.listen.iter().copied());
        let is_joining = !options.join.is_empty();
        // The controller listener, or else the first one.
        let (listener, socket) = opened
            .min_by_key(|(listener, _)| is_joining || !config.is_controller_listener(&listener.name))?;
        let advertised = config.advertised_for(&listener.name);
        let is_at = |(host, port): &Address| {
            let own = advertised.unwrap_or(listener);
            let is_same = |own: &str| own.eq_ignore_ascii_case(host);
            *port == own.port && (is_same(&own.host) || is_same(&socket.ip().to_string()))
        };
        if is_joining {
            let is_here = options.join.iter().map(is_at).collect();
            return Some(Self {
                bootstrap: Bootstrap::of_join(options.join.clone()),
                is_here,
                socket,
                advertised,
            });
        }
        let list: Vec<Address> = quorum.controllers.iter().map(|it| (it.host.clone(), it.port)).collect();
        // Each node may spell the addresses of voters in its own way, so they are compared by id.
        let first = match quorum.controllers.first()?.id {
            Some(id) => (format!("node {id}"), 0),
            None => list[0].clone(),
        };
        let may_found = quorum.role != NodeRole::Broker;
        let is_wildcard_at = |(host, port): &Address| {
            let is_local = host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
            *port == socket.port() && socket.ip().is_unspecified() && is_local
        };
        let is_here = quorum.controllers.iter().zip(&list).map(|(listed, address)| match listed.id {
            Some(id) => id == config.node_id(),
            None => may_found && (is_at(address) || is_wildcard_at(address)),
        });
        let is_here: Vec<bool> = is_here.collect();
        // A listed name that leads here, though this node advertises another, may lead to several controllers, as a Kubernetes
        // service does. Each of them would create a cluster.
        let has_own_name = advertised.is_some_and(|own| own.host != socket.ip().to_string());
        let may_found_alone = is_here.contains(&true) || !has_own_name;
        let bootstrap = Bootstrap { list, first, source: quorum.key, may_found, may_found_alone };
        Some(Self { bootstrap, is_here, socket, advertised })
    }
}
