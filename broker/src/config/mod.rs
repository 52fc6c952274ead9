//! Settings. Each is declared once, in the table behind [`Definitions`]; parsing, validation, inheritance,
//! DescribeConfigs, IncrementalAlterConfigs and the reference page docs/reference/configuration.md are computed from it.
//!
//! [`BrokerConfig`] and [`TopicConfig`] are immutable snapshots of typed values. Whoever changes a setting
//! builds a new snapshot and publishes it; nothing here has state of its own.

pub(crate) mod address_limits;
mod alter;
mod balancer;
mod broker_config;
mod broker_definitions;
mod console;
mod cores;
mod definition;
mod definitions;
pub(crate) mod delivery;
mod describe;
mod effective;
mod environment;
mod error;
pub(crate) mod from_kafka;
mod group_settings;
mod images;
mod layers;
mod listener;
mod listeners;
mod log_config;
pub mod memory_plan;
pub(crate) mod mirrors;
mod nearest;
mod obsolete;
mod partition_shards;
mod pattern;
mod properties;
mod proxies;
mod queue_definitions;
mod queues;
mod quorum;
mod read;
mod reference;
pub(crate) mod remote;
mod remote_definitions;
mod resource_definitions;
mod security;
mod security_definitions;
mod sources;
mod stored_broker_definitions;
mod subscription;
pub(crate) mod tiered_topics;
pub(crate) mod tls_stores;
mod topic_config;
mod topic_definitions;
mod typed_value;
mod units;
mod value;

pub(crate) use self::security::{SecuredListener, Security};
pub use alter::{AlterOp, Alteration, BrokerScope, alter_broker, alter_named, alter_topic};
pub use broker_config::BrokerConfig;
pub use cores::parse as parse_cores;
pub use definition::{Definition, Effect, Importance, Reason, Rule, Scope, Synonym, UpdateMode, ValueType};
pub use definitions::Definitions;
pub(crate) use definitions::is_secret;
pub(crate) use describe::describe_stores;
pub use describe::{
    ConfigEntry, ConfigSynonym, describe_broker, describe_broker_defaults, describe_resource, describe_topic,
};
pub use effective::{EffectiveSetting, effective_settings};
pub(crate) use environment::Environment;
pub use error::{ConfigError, ConfigErrorKind};
pub use group_settings::{GroupSettings, OffsetReset};
pub use layers::{ConfigSource, Settings};
pub use listener::Listener;
pub(crate) use listeners::protocol as listener_protocol;
pub use partition_shards::PartitionShards;
pub use pattern::whole_pattern;
pub(crate) use pattern::{Matcher, PatternError, check_pattern};
pub(crate) use properties::decode_properties;
pub use properties::{Property, parse_properties};
pub(crate) use queues::{ListenerKind, QueueListener, QueueProtocol};
pub(crate) use quorum::NodeRole;
pub use reference::{explain, reference_page};
pub(crate) use security_definitions::AUTHORIZER;
pub use sources::StaticSettings;
pub use subscription::Subscription;
pub use topic_config::{TopicConfig, validate_topic_config, validate_topic_configs};
pub(crate) use topic_definitions::{LEADER_RACK, STREAM_RETENTION};
pub use units::millis;
pub(crate) use units::parse_byte_count;
pub(crate) use {nearest::nearest, units::plain as without_unit};

#[cfg(test)]
mod config_test;
#[cfg(test)]
mod saved_files_test;
