//! Kafka's description of a cluster: `process.roles`, `controller.quorum.voters`, `controller.quorum.bootstrap.servers` and the
//! controller listener.
//!
//! Settings that Kafka would refuse are a [`QuorumSettings::problem`], not an error. Earlier versions ignored these keys, so a directory
//! that already has metadata must still start. The node refuses only to initialize a new directory with them.

use security::SecurityProtocol;

use std::net::IpAddr;

use super::definitions::is_security;
use super::listener::{self, Listener};
use super::listeners::protocol;
use super::read::Reader;

const ROLES: &str = "process.roles";
const VOTERS: &str = "controller.quorum.voters";
const BOOTSTRAP_SERVERS: &str = "controller.quorum.bootstrap.servers";
const LISTENER_NAMES: &str = "controller.listener.names";

/// The keys that have no effect on a node that is started with `--join`.
pub(super) const KEYS: [&str; 3] = [ROLES, VOTERS, BOOTSTRAP_SERVERS];

/// What a node does in its cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum NodeRole {
    /// Hosts partitions and may vote in the metadata quorum.
    #[default]
    Combined,
    /// Hosts partitions and never votes.
    Broker,
    /// May vote, hosts no partitions and is not registered as a broker.
    Controller,
}

/// A controller that the settings name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ListedController {
    /// Its `node.id`. Bootstrap servers have none.
    pub(crate) id: Option<i32>,
    pub(crate) host: String,
    pub(crate) port: u16,
}

/// The quorum as the settings describe it. The default is a node whose settings name no controllers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct QuorumSettings {
    pub(crate) role: NodeRole,
    /// Sorted, so that all nodes agree on the first one.
    pub(crate) controllers: Vec<ListedController>,
    /// The setting that `controllers` comes from.
    pub(crate) key: &'static str,
    /// This node's controller listener, if it opens one.
    pub(crate) listener: Option<Listener>,
    /// Why a new node cannot join the cluster that the settings describe.
    pub(crate) problem: Option<String>,
    /// Settings that have no effect, and why.
    pub(super) warning: Option<String>,
}

impl QuorumSettings {
    pub(super) fn read(reader: &Reader<'_>) -> Self {
        let roles = reader.list(ROLES);
        let Some(key) = [VOTERS, BOOTSTRAP_SERVERS].into_iter().find(|key| !reader.list(key).is_empty())
        else {
            let has_one_role = !roles.is_empty() && roles.iter().all(|role| *role == roles[0]);
            let warning = format!("{ROLES} has no effect without {VOTERS} or {BOOTSTRAP_SERVERS}");
            return Self { warning: has_one_role.then_some(warning), ..Self::default() };
        };
        let controllers = match parse(key, &reader.list(key)) {
            Ok(controllers) => controllers,
            Err(problem) => return Self { problem: Some(format!("{key}: {problem}")), ..Self::default() },
        };
        let node_id = reader.i32("node.id");
        let is_voter = (key == VOTERS).then(|| controllers.iter().any(|it| it.id == Some(node_id)));
        let (listener, has_client_listener) = controller_listener(reader);
        let has = |role: &str| roles.iter().any(|named| named == role);
        let is_controller =
            if roles.is_empty() { is_voter.unwrap_or(listener.is_ok()) } else { has("controller") };
        let is_broker = roles.is_empty() || has("broker");
        let role = match (is_controller, is_broker || has_client_listener) {
            (false, _) => NodeRole::Broker,
            (true, true) => NodeRole::Combined,
            (true, false) => NodeRole::Controller,
        };
        let problem = match (is_controller, is_voter, &listener) {
            (true, Some(false), _) => {
                Some(format!("{ROLES} includes controller, but node.id {node_id} is not in {VOTERS}"))
            }
            (false, Some(true), _) => {
                Some(format!("node.id {node_id} is in {VOTERS}, but {ROLES} does not include controller"))
            }
            (true, ..) if !is_broker && has_client_listener => Some(format!(
                "{ROLES} is controller, so listeners must contain only listeners that are in {LISTENER_NAMES}"
            )),
            (true, _, Err(problem)) if controllers.len() == 1 => {
                let warning = format!("{key} has no effect, and this node runs alone: {problem}");
                return Self { warning: Some(warning), ..Self::default() };
            }
            (true, _, Err(problem)) => Some(problem.clone()),
            _ => None,
        };
        let listener = listener.ok().filter(|_| is_controller);
        Self { role, controllers, key, listener, problem, warning: None }
    }

    /// Whether the settings describe more nodes than this one.
    pub(crate) fn names_other_nodes(&self) -> bool {
        match (self.controllers.as_slice(), &self.listener) {
            ([], _) => false,
            ([only], Some(own)) if only.id.is_none() => only.port != own.port,
            ([_], _) => self.role == NodeRole::Broker,
            _ => true,
        }
    }

    /// The addresses that Kafka would advertise where `advertised` has none: the controller listener's, and those of `listeners` that
    /// are bound to one address.
    pub(super) fn implied_addresses(
        &self,
        reader: &Reader<'_>,
        listeners: &[Listener],
        advertised: &[Listener],
    ) -> Vec<Listener> {
        if self.controllers.is_empty() {
            return Vec::new();
        }
        let controller = self.listener.as_ref().and_then(|own| {
            let node_id = Some(reader.i32("node.id"));
            let listed = self.controllers.iter().find(|it| it.id == node_id && !is_loopback(&it.host));
            let listed = listed.map(|it| Listener { host: it.host.clone(), port: it.port, ..own.clone() });
            let named = listener::parse_all(&reader.list("advertised.listeners")).unwrap_or_default();
            let named = named.into_iter().find(|it| it.name == own.name);
            [listed, named, Some(own.clone())].into_iter().flatten().find(is_routable)
        });
        let is_unnamed = |own: &&Listener| advertised.iter().all(|it| it.name != own.name);
        let bound = listeners.iter().filter(is_unnamed).filter(|own| is_routable(own)).cloned();
        controller.into_iter().chain(bound).collect()
    }
}

/// The first controller listener, or why there is none that can be opened; and whether there are other listeners.
fn controller_listener(reader: &Reader<'_>) -> (Result<Listener, String>, bool) {
    let names = reader.list(LISTENER_NAMES);
    let all = listener::parse_all(&reader.list("listeners")).unwrap_or_default();
    let has_others = all.iter().any(|it| !names.iter().any(|name| name.eq_ignore_ascii_case(&it.name)));
    let first = names.iter().find_map(|name| all.iter().find(|it| name.eq_ignore_ascii_case(&it.name)));
    let Some(first) = first else {
        let problem = format!(
            "a controller needs a controller listener: add one such as CONTROLLER://:9093 to listeners, and its name to {LISTENER_NAMES}"
        );
        return (Err(problem), has_others);
    };
    let protocols = reader.optional_text("listener.security.protocol.map").unwrap_or_default();
    // Earlier releases ran without such a listener, and accepted no security settings.
    let has_settings =
        reader.layers.fixed.iter().any(|(key, value)| is_security(key) && !value.trim().is_empty());
    let usable = match protocol(&protocols, &first.name) {
        Some(protocol) if SecurityProtocol::parse(protocol).is_none() => {
            Err(format!("the controller listener {} has the unknown protocol {protocol}", first.name))
        }
        Some(protocol) if !protocol.eq_ignore_ascii_case("PLAINTEXT") && !has_settings => Err(format!(
            "the controller listener {} uses {protocol}, but there are no ssl.* or sasl.* settings",
            first.name
        )),
        _ if first.port == 0 => Err(format!("the controller listener {} needs a fixed port", first.name)),
        _ => Ok(first.clone()),
    };
    (usable, has_others)
}

/// Parse `ID@HOST:PORT` for voters and `HOST:PORT` for bootstrap servers.
fn parse(key: &str, items: &[String]) -> Result<Vec<ListedController>, String> {
    let mut controllers = Vec::new();
    for item in items.iter().filter(|item| !item.is_empty()) {
        let (id, address) = match item.split_once('@').map(|(id, address)| (id.parse(), address)) {
            Some((Ok(id @ 0..), address)) if key == VOTERS => (Some(id), address),
            None if key != VOTERS => (None, item.as_str()),
            _ if key == VOTERS => return Err(format!("'{item}' is not of the form ID@HOST:PORT")),
            _ => return Err(format!("'{item}' is not of the form HOST:PORT")),
        };
        let address = address.split_once("://").map_or(address, |(_, address)| address);
        let (host, port) = listener::parse_host_port(address)?;
        if host.is_empty() || port == 0 {
            return Err(format!("'{item}' needs a host and a port above 0"));
        }
        controllers.push(ListedController { id, host: host.to_ascii_lowercase(), port });
    }
    controllers.sort();
    controllers.dedup();
    match controllers.windows(2).find_map(|pair| pair[0].id.filter(|id| pair[1].id == Some(*id))) {
        Some(id) => Err(format!("node {id} is listed twice")),
        None if controllers.is_empty() => Err("the list has no entries".to_owned()),
        None => Ok(controllers),
    }
}

fn is_routable(listener: &Listener) -> bool {
    let is_wildcard = listener.host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified());
    !listener.host.is_empty() && !is_wildcard && listener.port != 0
}

fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::super::{BrokerConfig, StaticSettings};
    use super::*;

    const THREE: &str = "controller.quorum.voters=3@c:9093,1@a:9093,2@b:9093\n";
    const BOTH: &str = "listeners=PLAINTEXT://:9092,CONTROLLER://:9093\n";

    fn build(parts: &[&str]) -> BrokerConfig {
        let mut settings = StaticSettings::default();
        settings.add_text("f", &format!("controller.listener.names=CONTROLLER\n{}", parts.concat()));
        settings.build().unwrap()
    }

    fn opened(config: &BrokerConfig) -> Vec<&str> {
        config.opened_listeners().map(|listener| listener.name.as_str()).collect()
    }

    #[test]
    fn the_role_decides_which_listeners_are_opened() {
        let controller =
            "process.roles=controller\nlisteners=CONTROLLER://:9093\ninter.broker.listener.name=X";
        for (parts, role, listeners) in [
            ([THREE, BOTH, "process.roles=broker,controller"], NodeRole::Combined, "PLAINTEXT,CONTROLLER"),
            ([THREE, BOTH, ""], NodeRole::Combined, "PLAINTEXT,CONTROLLER"),
            ([THREE, "node.id=4\n", "process.roles=broker"], NodeRole::Broker, "PLAINTEXT"),
            ([THREE, "node.id=4\n", ""], NodeRole::Broker, "PLAINTEXT"),
            ([THREE, "", controller], NodeRole::Controller, "CONTROLLER"),
            (["", BOTH, "process.roles=broker,controller"], NodeRole::Combined, "PLAINTEXT"),
        ] {
            let config = build(&parts);
            assert_eq!((config.quorum().role, &*opened(&config).join(",")), (role, listeners), "{parts:?}");
            assert_eq!((config.quorum().problem.clone(), config.warnings()), (None, vec![]), "{parts:?}");
        }
    }

    #[test]
    fn what_kafka_refuses_is_a_problem() {
        let ssl = "listener.security.protocol.map=CONTROLLER:SSL,PLAINTEXT:PLAINTEXT";
        for (parts, expected) in [
            ([THREE, BOTH, "process.roles=broker,controller\nnode.id=4"], "node.id 4 is not in"),
            ([THREE, "", "process.roles=broker"], "node.id 1 is in controller.quorum.voters"),
            ([THREE, BOTH, "process.roles=controller"], "listeners must contain only"),
            ([THREE, "", "process.roles=broker,controller"], "needs a controller listener"),
            ([THREE, BOTH, ssl], "uses SSL, but there are no ssl.*"),
            (["controller.quorum.voters=a:9093", "", ""], "'a:9093' is not of the form ID@HOST:PORT"),
            (["controller.quorum.voters=1@a:1,1@b:1", "", ""], "node 1 is listed twice"),
            (["controller.quorum.bootstrap.servers=a", "", ""], "'a' has no port"),
        ] {
            let problem = build(&parts).quorum().problem.clone().unwrap_or_default();
            assert!(problem.contains(expected), "{parts:?}: {problem}");
        }
    }

    #[test]
    fn settings_without_effect_are_reported() {
        let single = "process.roles=broker,controller\ncontroller.quorum.bootstrap.servers=localhost:9093";
        let joining = build(&[THREE, BOTH]).ignoring_quorum().unwrap();
        for (config, expected) in [
            (build(&["process.roles=broker"]), "process.roles has no effect without"),
            (build(&[single]), "this node runs alone"),
            (joining, "ignored because --join is given: controller.quorum.voters"),
        ] {
            assert!(config.warnings().concat().contains(expected), "{:?}", config.warnings());
            assert_eq!((opened(&config), config.quorum().controllers.len()), (vec!["PLAINTEXT"], 0));
        }
    }

    #[test]
    fn addresses_default_as_in_kafka() {
        let address = |parts: &[&str], name| build(parts).advertised_for(name).map(Listener::address);
        let bound = "listeners=PLAINTEXT://10.0.0.1:9092,CONTROLLER://10.0.0.1:9093\n";
        let local = "controller.quorum.voters=1@localhost:9093\n";
        assert_eq!(address(&[THREE, bound], "CONTROLLER").as_deref(), Some("a:9093"));
        assert_eq!(address(&[THREE, bound], "PLAINTEXT").as_deref(), Some("10.0.0.1:9092"));
        assert_eq!(address(&[local, bound], "CONTROLLER").as_deref(), Some("10.0.0.1:9093"));
        assert_eq!(address(&[local, BOTH], "CONTROLLER"), None);
        assert_eq!(address(&[THREE, BOTH, "advertised.listeners=PLAINTEXT://:9092"], "PLAINTEXT"), None);
        let two = "listeners=OUT://:1,PLAINTEXT://:2,CONTROLLER://:9093\n\
                   listener.security.protocol.map=OUT:PLAINTEXT\n";
        assert_eq!(opened(&build(&[THREE, two]))[0], "PLAINTEXT");
        assert_eq!(opened(&build(&[THREE, two, "inter.broker.listener.name=OUT"]))[0], "OUT");
    }
}
