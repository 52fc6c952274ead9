//! The settings of a tiered topic. The errors are those that Kafka's clients get from Kafka.

use tiering::{Limits, Policy};

use super::topic_config::Reader;
use super::{BrokerConfig, ConfigError, Settings};

pub(crate) const ENABLE: &str = "remote.storage.enable";

/// Present while a topic is tiered, with the offset of its [`tiering::Generation`]. Only the controller writes it, and DescribeConfigs
/// does not list it.
pub(crate) const TIERED_SINCE: &str = "millrace.tiered.since";

const COPY_DISABLE: &str = "remote.log.copy.disable";

/// A local retention that equals the total one.
const AS_TOTAL: i64 = -2;
const UNLIMITED: i64 = -1;

pub(crate) fn is_enabled(own: &Settings) -> bool {
    own.get(ENABLE).is_some_and(|text| text.trim().eq_ignore_ascii_case("true"))
}

/// The effective limits in one unit, which is `ms` or `bytes`.
struct InUnit {
    total: i64,
    local: i64,
    lag: i64,
}

impl InUnit {
    fn read(reader: &Reader<'_>, unit: &str) -> Self {
        let [total, local, lag] = ["retention", "local.retention", "remote.copy.lag"]
            .map(|key| reader.integer(&format!("{key}.{unit}")));
        let local = if local == AS_TOTAL { total } else { local };
        Self { total, local, lag: if lag == UNLIMITED { local } else { lag } }
    }
}

pub(crate) fn policy(broker: &BrokerConfig, overrides: &Settings) -> Policy {
    let reader = Reader { broker, overrides };
    let (ms, bytes, cleanup) =
        (InUnit::read(&reader, "ms"), InUnit::read(&reader, "bytes"), reader.list("cleanup.policy"));
    let mut policy = Policy::default();
    policy.local = Limits::new(ms.local, bytes.local);
    // The log start of a mirror follows its source.
    if cleanup.iter().any(|it| it == "delete") && !overrides.contains_key(super::mirrors::MIRROR) {
        policy.retention = Limits::new(ms.total, bytes.total);
    }
    if !reader.boolean(COPY_DISABLE) {
        policy.lag = Some(Limits::new(ms.lag, bytes.lag));
    }
    policy
}

/// Check a topic's new settings.
pub(crate) fn check(broker: &BrokerConfig, was_tiered: bool, overrides: &Settings) -> Result<(), String> {
    let reader = Reader { broker, overrides };
    if !is_enabled(overrides) {
        if was_tiered && !reader.boolean("remote.log.delete.on.disable") {
            return Err(format!(
                "It is invalid to disable remote storage without deleting remote data. To stop uploads and keep the data, set \
                 `{COPY_DISABLE}=true`. To delete it, set `{ENABLE}=false,remote.log.delete.on.disable=true`."
            ));
        }
        return Ok(());
    }
    if !was_tiered && broker.remote().is_none() {
        return Err(format!(
            "Tiered Storage functionality is disabled in the broker. Set {} on every node.",
            super::remote::URL
        ));
    }
    if reader.list("cleanup.policy").iter().any(|it| it != "delete") {
        return Err("Remote log storage only supports topics with cleanup.policy=delete or cleanup.policy being an empty list.".to_owned());
    }
    ["bytes", "ms"].into_iter().try_for_each(|unit| check_limits(&reader, unit))
}

fn check_limits(reader: &Reader<'_>, unit: &str) -> Result<(), String> {
    let InUnit { total, local, lag } = InUnit::read(reader, unit);
    let invalid = |key: &str, value: i64, why: String| {
        Err(ConfigError::invalid_value(&format!("{key}.{unit}"), &value.to_string(), why).to_string())
    };
    if total >= 0 && local == UNLIMITED {
        invalid(
            "local.retention",
            local,
            format!("Value must not be -1 as retention.{unit} value is set as {total}."),
        )
    } else if total >= 0 && local > total {
        invalid(
            "local.retention",
            local,
            format!("Value must not be more than retention.{unit} property value: {total}"),
        )
    } else if local >= 0 && lag > local {
        invalid(
            "remote.copy.lag",
            lag,
            format!("Value must not exceed local.retention.{unit} (effective value: {local})"),
        )
    } else if reader.boolean(COPY_DISABLE) && local != total {
        Err(format!(
            "When `{COPY_DISABLE}` is set to true, the `local.retention.{unit}` and `retention.{unit}` must be set to the identical value."
        ))
    } else {
        Ok(())
    }
}
