//! The cluster's backup, through a resource type of the config APIs that only Millrace has.

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::{Client, Error, Result};

/// DescribeConfigs asks about the backup, and IncrementalAlterConfigs requests a recovery point.
pub const RESOURCE_TYPE: i8 = 119;

/// Ask one broker about the backup.
///
/// # Errors
/// The broker refuses. This needs the Describe permission on the cluster, and a verification needs Alter.
pub fn ask<T: DeserializeOwned>(client: &mut Client, question: &impl Serialize) -> Result<T> {
    client.json_document(RESOURCE_TYPE, question)?.ok_or_else(unsupported)
}

/// Request a recovery point, and return the progress.
///
/// # Errors
/// The broker refuses. This needs the Alter permission on the cluster.
pub fn request<T: DeserializeOwned>(client: &mut Client, request: &impl Serialize) -> Result<T> {
    client.json_command((RESOURCE_TYPE, ""), request)?.ok_or_else(unsupported)
}

fn unsupported() -> Error {
    Error::Protocol("this cluster has no backups: they need Millrace 0.3.0 or later on all nodes".to_owned())
}
