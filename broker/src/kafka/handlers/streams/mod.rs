//! The APIs of streams groups (KIP-1071).

mod internal_topics;
pub(super) mod streams_group_describe;
pub(super) mod streams_group_heartbeat;
pub(super) mod streams_group_topology_description_update;

use model::ErrorCode;
use streams::Error;

use crate::coordination::groups::GroupError;
use crate::metadata::{MIXED_GROUPS_LEVEL, MetadataImage};
use crate::partitions::groups::group_error_code;

fn check_enabled(image: &MetadataImage) -> Result<(), Error> {
    let reason = if image.has_streams_groups() {
        return Ok(());
    } else if image.supports_level(MIXED_GROUPS_LEVEL) {
        "Streams groups are disabled. Enable streams.version with kafka-features.sh."
    } else {
        "Streams groups are disabled until all brokers are upgraded."
    };
    Err(Error::new(ErrorCode::UnsupportedVersion, reason))
}

/// The coordinator is loading or elsewhere, or could not write.
fn unavailable(error: GroupError) -> Error {
    let code = group_error_code(error);
    Error::new(code, code.name())
}
