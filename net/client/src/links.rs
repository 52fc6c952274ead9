//! Links, which mirror topics from another cluster. Millrace serves them as a config resource whose commands and status are JSON.

use net::protocol::ErrorCode;
use net::protocol::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::brokers::only;
use crate::{Client, Error, Result, check};

/// The resource type.
pub const RESOURCE_TYPE: i8 = 118;

/// A longer text does not fit one value of a request or record.
const PIECE_BYTES: usize = 30_000;

/// Split a text into values.
pub fn pieces(mut text: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let piece;
        (piece, text) = text.split_at(text.floor_char_boundary(PIECE_BYTES));
        (!piece.is_empty()).then_some(piece)
    })
}

/// The hosts and ports in a list of brokers.
///
/// # Errors
/// One of them is malformed.
pub fn addresses(list: &str) -> Result<Vec<(String, u16)>> {
    let split = |address: String| {
        let (host, port) = address.rsplit_once(':').unwrap_or_default();
        (host.trim_matches(['[', ']']).to_owned(), port.parse().unwrap_or_default())
    };
    list.trim()
        .trim_end_matches(',')
        .split(',')
        .map(|text| crate::address::parse(text.trim()).map(split))
        .collect()
}

/// The status of the links that `query` selects.
///
/// # Errors
/// The broker refuses. This needs the Describe permission on the cluster.
pub fn status<T: DeserializeOwned>(client: &mut Client, query: &impl Serialize) -> Result<T> {
    client.json_document(RESOURCE_TYPE, query)?.ok_or_else(unsupported)
}

/// Run a command on a link, and return its result.
///
/// # Errors
/// The broker refuses. This needs the Alter permission on the cluster.
pub fn run<T: DeserializeOwned>(client: &mut Client, link: &str, command: &impl Serialize) -> Result<T> {
    client.json_command((RESOURCE_TYPE, link), command)?.ok_or_else(unsupported)
}

impl Client {
    /// Send a command as the values of IncrementalAlterConfigs. `None` if the broker does not know the resource type.
    pub(crate) fn json_command<T: DeserializeOwned>(
        &mut self,
        (resource_type, resource_name): (i8, &str),
        command: &impl Serialize,
    ) -> Result<Option<T>> {
        let malformed = |error: serde_json::Error| Error::Protocol(format!("malformed document: {error}"));
        let json = serde_json::to_string(command).map_err(malformed)?;
        let configs: Vec<_> = pieces(&json)
            .map(|it| AlterableConfig { name: "command", config_operation: 0, value: Some(it) })
            .collect();
        let resources = [AlterConfigsResource { resource_type, resource_name, configs: configs[..].into() }];
        let request =
            IncrementalAlterConfigsRequest { resources: resources[..].into(), validate_only: false };
        let response = only(self.call(1, &request)?.responses)?;
        if response.error_code == ErrorCode::InvalidRequest.code() {
            return Ok(None);
        }
        check(response.error_code, response.error_message.as_deref())?;
        serde_json::from_str(&response.error_message.unwrap_or_default()).map(Some).map_err(malformed)
    }
}

fn unsupported() -> Error {
    Error::Protocol("this cluster has no links: connect to the Millrace cluster that gets the copies, and upgrade all of its nodes".to_owned())
}
