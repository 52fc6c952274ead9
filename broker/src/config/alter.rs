//! IncrementalAlterConfigs: turns a list of changes into the new own settings of a resource.

use std::collections::{BTreeMap, BTreeSet};

use super::broker_config::BrokerConfig;
use super::definition::{Definition, Scope, UpdateMode, ValueType};
use super::definitions::Definitions;
use super::error::{ConfigError, ConfigErrorKind};
use super::layers::{Layers, Settings};
use super::topic_config::check_together;
use super::{tls_stores, value};

/// What to do with a setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AlterOp {
    /// Give it this value.
    Set,
    /// Give it up, so that it is inherited again.
    Delete,
    /// Add these items to a list.
    Append,
    /// Take these items out of a list.
    Subtract,
}

impl AlterOp {
    /// The operation with this number in an IncrementalAlterConfigs request.
    pub fn from_wire(id: i8) -> Option<AlterOp> {
        match id {
            0 => Some(AlterOp::Set),
            1 => Some(AlterOp::Delete),
            2 => Some(AlterOp::Append),
            3 => Some(AlterOp::Subtract),
            _ => None,
        }
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            AlterOp::Set => "SET",
            AlterOp::Delete => "DELETE",
            AlterOp::Append => "APPEND",
            AlterOp::Subtract => "SUBTRACT",
        }
    }
}

/// One change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Alteration {
    /// The key.
    pub name: String,
    /// What to do.
    pub op: AlterOp,
    /// The value; only DELETE goes without.
    pub value: Option<String>,
}

/// Which broker a dynamic setting is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BrokerScope {
    /// One broker.
    ThisBroker,
    /// All brokers that do not set it themselves.
    AllBrokers,
}

/// The own settings of a topic after these changes; all or nothing.
pub fn alter_topic(
    broker: &BrokerConfig,
    current: &BTreeMap<String, String>,
    changes: &[Alteration],
) -> Result<BTreeMap<String, String>, ConfigError> {
    let altered = apply(Scope::Topic, &broker.layers, current, changes)?;
    // The changed values have been checked one by one. Those that stay are not checked again: one that a newer version
    // stored must not stand in the way of other changes.
    check_together(&altered)?;
    Ok(altered)
}

/// The settings of a group or a subscription after these changes; all or nothing.
pub fn alter_named(
    scope: Scope,
    broker: &BrokerConfig,
    current: &Settings,
    changes: &[Alteration],
) -> Result<Settings, ConfigError> {
    let altered = apply(scope, &broker.layers, current, changes)?;
    super::subscription::selectors(&altered)?;
    if scope == Scope::Group {
        super::GroupSettings { broker, own: altered.clone() }.check()?;
    }
    Ok(altered)
}

/// The dynamic settings of this broker, or of all brokers, after these changes; all or nothing.
pub fn alter_broker(
    broker: &BrokerConfig,
    scope: BrokerScope,
    current: &BTreeMap<String, String>,
    changes: &[Alteration],
) -> Result<BTreeMap<String, String>, ConfigError> {
    check_distinct(changes)?;
    let is_for_store =
        |it: &Alteration| scope == BrokerScope::ThisBroker && tls_stores::parse_key(&it.name).is_some();
    let (of_stores, changes): (Vec<_>, Vec<_>) = changes.iter().cloned().partition(is_for_store);
    for change in &changes {
        let definition = match Definitions::find(Scope::Broker, &change.name) {
            None if change.op == AlterOp::Delete => continue,
            _ => Definitions::require(Scope::Broker, &change.name)?,
        };
        let refuse = |why: &str| {
            let message = format!("Cannot update {} dynamically: {why}", change.name);
            Err(ConfigError::new(ConfigErrorKind::ReadOnly, message))
        };
        match (definition.mode, scope) {
            _ if tls_stores::is_store_setting(definition.name) => {
                return refuse(&format!("set listener.name.NAME.{} for one broker", definition.name));
            }
            (UpdateMode::ReadOnly, _) => return refuse("it can be set only at startup (--set, --config)"),
            (UpdateMode::PerBroker, BrokerScope::AllBrokers) => {
                return refuse("it can be set only per broker");
            }
            // Otherwise the balancer would change its behavior with the active controller.
            (_, BrokerScope::ThisBroker) if change.name.starts_with("millrace.balancer.") => {
                return refuse("it can be set only for all brokers");
            }
            // The active controller chooses this rule for all leaders.
            (_, BrokerScope::ThisBroker)
                if change.name == "durability"
                    && change.op == AlterOp::Set
                    && change.value.as_deref().map(str::trim)
                        == Some(super::topic_definitions::MAJORITY_FSYNC) =>
            {
                return refuse("majority-fsync can be set only for all brokers, or for a topic");
            }
            _ => {}
        }
    }
    let mut altered = apply(Scope::Broker, &broker.layers, current, &changes)?;
    of_stores.iter().try_for_each(|change| tls_stores::alter(&mut altered, change))?;
    super::address_limits::check_change(broker, current, &altered)?;
    Ok(altered)
}

fn apply(
    scope: Scope,
    layers: &Layers,
    current: &BTreeMap<String, String>,
    changes: &[Alteration],
) -> Result<Settings, ConfigError> {
    let mut altered = current.clone();
    check_distinct(changes)?;
    for change in changes {
        if change.op == AlterOp::Delete {
            // Also for unknown keys: what a newer version stored must be removable.
            altered.remove(&change.name);
            continue;
        }
        let definition = Definitions::require(scope, &change.name)?;
        let Some(text) = &change.value else {
            let message = format!("Null value not supported for {}: {}", change.op.name(), change.name);
            return Err(ConfigError::new(ConfigErrorKind::InvalidRequest, message));
        };
        let text = match change.op {
            AlterOp::Append | AlterOp::Subtract => {
                let before = altered.get(definition.name).cloned();
                let inherited = || layers.effective(definition).map(|found| found.text.to_owned());
                edit_list(definition, change.op, before.or_else(inherited), text)?
            }
            AlterOp::Set | AlterOp::Delete => text.clone(),
        };
        value::parse(definition, &text)?;
        altered.insert(definition.name.to_owned(), text);
    }
    Ok(altered)
}

fn check_distinct(changes: &[Alteration]) -> Result<(), ConfigError> {
    let mut seen = BTreeSet::new();
    let Some(repeated) = changes.iter().find(|it| !seen.insert(it.name.as_str())) else { return Ok(()) };
    let message = format!("Error due to duplicate config keys: {}", repeated.name);
    Err(ConfigError::new(ConfigErrorKind::InvalidRequest, message))
}

fn edit_list(
    definition: &Definition,
    op: AlterOp,
    before: Option<String>,
    text: &str,
) -> Result<String, ConfigError> {
    if definition.value_type != ValueType::List {
        let message = format!("Can't {} to key {} because its type is not LIST.", op.name(), definition.name);
        return Err(ConfigError::new(ConfigErrorKind::InvalidValue, message));
    }
    let mut items = value::list(before.as_deref().or(definition.default).unwrap_or_default());
    for item in value::list(text) {
        match op {
            AlterOp::Subtract => items.retain(|known| *known != item),
            _ if items.contains(&item) => {}
            _ => items.push(item),
        }
    }
    Ok(items.join(","))
}

#[cfg(test)]
#[path = "alter_test.rs"]
mod alter_test;
