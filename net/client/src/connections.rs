//! The client connections of one broker, in all protocols. Millrace serves this as a config resource.

use net::protocol::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use serde::{Deserialize, Serialize};

use crate::brokers::only;
use crate::{Client, Error, Result, check};

/// The resource type. The resource's name is a [`Filter`], and its description is a [`Listed`], both in JSON.
pub const RESOURCE_TYPE: i8 = 117;

/// The setting of IncrementalAlterConfigs that closes the connections. Its value is the reason for the clients.
pub const CLOSE: &str = "close";

/// Which connections are meant. All of its conditions must hold.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Filter {
    /// `kafka`, `amqp` or `mqtt`.
    pub protocol: Option<String>,
    /// The user's name.
    pub user: Option<String>,
    /// The client's IP address, with or without its port.
    pub address: Option<String>,
    /// The client id of Kafka or MQTT, or the connection name of AMQP.
    pub client_id: Option<String>,
}

/// The connection of a client.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Connection {
    /// `kafka`, `amqp` or `mqtt`.
    pub protocol: String,
    /// The user's name. It is empty before an AMQP or MQTT client has logged in.
    pub user: String,
    /// The client's address.
    pub address: std::net::SocketAddr,
    /// As in [`Filter::client_id`].
    pub client_id: String,
    /// The listener's name.
    pub listener: String,
}

/// The first connections that a filter selects.
#[derive(Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Listed {
    /// At most [`Self::CONNECTIONS_MAX`].
    pub connections: Vec<Connection>,
    /// How many there are.
    pub total: usize,
}

impl Listed {
    /// The most connections in one response.
    pub const CONNECTIONS_MAX: usize = 5_000;
}

impl Connection {
    /// A connection on this listener.
    #[must_use]
    pub fn new(
        protocol: &str,
        listener: &str,
        address: std::net::SocketAddr,
        user: &str,
        client_id: &str,
    ) -> Self {
        let address = (address.ip().to_canonical(), address.port()).into();
        let [protocol, listener, user, client_id] = [protocol, listener, user, client_id].map(str::to_owned);
        Self { protocol, user, address, client_id, listener }
    }
}

impl Filter {
    /// Whether it selects a connection.
    #[must_use]
    pub fn matches(&self, connection: &Connection) -> bool {
        let is = |wanted: &Option<String>, actual: &str| wanted.as_deref().is_none_or(|it| it == actual);
        let is_there = |text: &String| {
            text.parse() == Ok(connection.address) || text.parse() == Ok(connection.address.ip())
        };
        is(&self.protocol, &connection.protocol)
            && is(&self.user, &connection.user)
            && is(&self.client_id, &connection.client_id)
            && self.address.as_ref().is_none_or(is_there)
    }
}

/// The connections of the broker that `client` is connected to, without that of `client`.
///
/// # Errors
/// The broker does not respond, or refuses. This needs the Describe permission on the cluster.
pub fn list(client: &mut Client, filter: &Filter) -> Result<Listed> {
    let listed = client.json_document(RESOURCE_TYPE, filter)?;
    listed.ok_or_else(|| Error::Protocol("this broker cannot list connections".to_owned()))
}

/// Close those connections, and return how many they were.
///
/// # Errors
/// The broker does not respond, or refuses. This needs the Alter permission on the cluster.
pub fn close(client: &mut Client, filter: &Filter, reason: &str) -> Result<usize> {
    let name = serde_json::to_string(filter).map_err(|error| Error::Invalid(error.to_string()))?;
    let configs = [AlterableConfig { name: CLOSE, config_operation: 0, value: Some(reason) }];
    let resources = [AlterConfigsResource {
        resource_type: RESOURCE_TYPE,
        resource_name: &name,
        configs: configs[..].into(),
    }];
    let request = IncrementalAlterConfigsRequest { resources: resources[..].into(), validate_only: false };
    let response = only(client.call(1, &request)?.responses)?;
    check(response.error_code, response.error_message.as_deref())?;
    Ok(response.error_message.and_then(|count| count.parse().ok()).unwrap_or(0))
}
