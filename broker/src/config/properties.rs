//! Java's properties format, in which Kafka's server.properties is written. The parser is shared with clients.

pub use security::properties_file::Property;
pub(crate) use security::properties_file::decode_properties;

use super::error::{ConfigError, ConfigErrorKind};

/// Parse a whole file. `name` is what errors call it.
pub fn parse_properties(name: &str, text: &str) -> Result<Vec<Property>, ConfigError> {
    security::properties_file::parse_properties(name, text)
        .map_err(|error| ConfigError::new(ConfigErrorKind::File, error.to_string()))
}
