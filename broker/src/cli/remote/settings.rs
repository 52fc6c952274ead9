//! `millrace config get`, `set` and `unset`: the settings of a running cluster.

use anyhow::{Context, anyhow, bail, ensure};
use clap::{Args, Subcommand};
use client::brokers::Brokers;
use client::{Client, groups};
use net::protocol::describe_configs::DescribeConfigsResourceResult as Setting;
use serde_json::json;

use super::{Remote, Table, group, note, one_line, require_topic, suggestion};
use crate::config::{Definitions, Scope, is_secret, without_unit};

/// What to do with them.
#[derive(Debug, Subcommand)]
pub enum SettingsCommand {
    /// List the settings that differ from their defaults, with the source of each
    Get(GetArgs),
    /// Change settings while the cluster runs
    Set(SetArgs),
    /// Reset settings to their defaults
    Unset(UnsetArgs),
}

#[derive(Debug, Args)]
pub struct GetArgs {
    #[command(flatten)]
    of: Resource,
    /// Show only these settings
    keys: Vec<String>,
    /// Include settings that have their default value
    #[arg(long)]
    all: bool,
}

#[derive(Debug, Args)]
pub struct SetArgs {
    #[command(flatten)]
    of: Resource,
    /// The new values; times and sizes can have units, such as 7d or 1GiB
    #[arg(required = true, value_name = "KEY=VALUE", value_parser = setting)]
    settings: Vec<(String, String)>,
}

#[derive(Debug, Args)]
pub struct UnsetArgs {
    #[command(flatten)]
    of: Resource,
    /// The settings to reset
    #[arg(required = true)]
    keys: Vec<String>,
}

#[derive(Debug, Args)]
#[group(multiple = false)]
struct Resource {
    /// The settings of this topic [default: the cluster-wide broker settings]
    #[arg(long)]
    topic: Option<String>,
    /// The settings of this broker
    #[arg(long, value_name = "ID")]
    broker: Option<i32>,
    /// The settings of this group
    #[arg(long)]
    group: Option<String>,
    /// The settings of this client metrics subscription
    #[arg(long, value_name = "NAME")]
    client_metrics: Option<String>,
}

/// By Kafka's numbers.
const SOURCES: [&str; 9] =
    ["unknown", "topic", "broker", "all brokers", "start", "default", "logger", "subscription", "group"];

impl SettingsCommand {
    /// Do it, and print what has come of it.
    ///
    /// # Errors
    /// No broker answers, or it refuses.
    pub fn run(&self, remote: &Remote) -> anyhow::Result<()> {
        self.execute(remote).map_err(one_line)
    }

    fn execute(&self, remote: &Remote) -> anyhow::Result<()> {
        let (Self::Get(GetArgs { of, .. })
        | Self::Set(SetArgs { of, .. })
        | Self::Unset(UnsetArgs { of, .. })) = self;
        let named = [
            (Scope::Topic, &of.topic),
            (Scope::Group, &of.group),
            (Scope::ClientMetrics, &of.client_metrics),
        ];
        let named = named.into_iter().find_map(|(scope, name)| Some((scope, name.clone()?)));
        let (scope, name) =
            named.unwrap_or_else(|| (Scope::Broker, of.broker.map(|id| id.to_string()).unwrap_or_default()));
        let brokers = &mut Brokers::connect(remote)?;
        if let Some(topic) = &of.topic {
            require_topic(brokers, topic)?;
        }
        let mut of_broker = match of.broker {
            Some(id) => {
                ensure!(brokers.is_running(id), "no broker {id} is running; see `millrace cluster brokers`");
                Some(brokers.open(id)?)
            }
            None => None,
        };
        if !matches!(self, Self::Set(_)) {
            require_named(brokers, scope, &name)?;
        }
        let client = of_broker.as_mut().unwrap_or(&mut brokers.any);
        let failure = || format!("cannot change the settings of {}", title(scope, &name));
        remote.print(&match self {
            Self::Get(args) => get(client, scope, &name, args)?,
            Self::Set(args) => alter(client, scope, &name, &args.settings, &[]).with_context(failure)?,
            Self::Unset(args) => alter(client, scope, &name, &[], &args.keys).with_context(failure)?,
        })
    }
}

/// Fail for a group or a subscription that does not exist, for which brokers report the defaults.
fn require_named(brokers: &mut Brokers<'_>, scope: Scope, name: &str) -> anyhow::Result<()> {
    if !Scope::NAMED.contains(&scope) {
        return Ok(());
    }
    let settings = brokers.any.describe_configs(scope as i8, name)?;
    if settings.iter().any(|it| matches!(source_of(it), "subscription" | "group")) {
        return Ok(());
    }
    ensure!(scope == Scope::Group, "there is no {}", title(scope, name));
    groups::members(brokers, name)?.map(drop).ok_or_else(|| group::unknown(brokers, name))
}

/// Fail for a key that neither the broker reports nor this program knows: of the cluster's defaults, brokers report only
/// those that are set.
fn require_keys(scope: Scope, name: &str, reported: &[Setting], keys: &[String]) -> anyhow::Result<()> {
    let known =
        || reported.iter().map(|it| &*it.name).chain(Definitions::of(scope).map(|it| -> &str { it.name }));
    match keys.iter().find(|key| known().all(|known| known != *key)) {
        Some(key) => {
            bail!(
                "{} has no setting {key}{}",
                title(scope, name),
                suggestion(key, known(), "millrace config")
            )
        }
        None => Ok(()),
    }
}

/// What messages call a resource.
fn title(scope: Scope, name: &str) -> String {
    match scope {
        Scope::Topic => format!("topic {name}"),
        Scope::Broker if name.is_empty() => "the cluster".to_owned(),
        Scope::Broker => format!("broker {name}"),
        Scope::Group => format!("group {name}"),
        Scope::ClientMetrics => format!("client metrics subscription {name}"),
    }
}

fn source_of(setting: &Setting) -> &'static str {
    SOURCES.get(usize::from(setting.config_source.cast_unsigned())).unwrap_or(&SOURCES[0])
}

fn get(
    client: &mut Client,
    scope: Scope,
    name: &str,
    GetArgs { keys, all, .. }: &GetArgs,
) -> anyhow::Result<Table> {
    let reported = client.describe_configs(scope as i8, name)?;
    require_keys(scope, name, &reported, keys)?;
    for key in keys.iter().filter(|key| reported.iter().all(|it| it.name != **key)) {
        ensure!(name.is_empty(), "{} has no setting {key}; --all lists its settings", title(scope, name));
        note(format_args!(
            "{key} has no cluster-wide value; add --broker ID to see the value that a broker uses"
        ));
    }
    let rows = reported.iter().filter_map(|it| {
        let source = source_of(it);
        let is_wanted = if keys.is_empty() { *all || source != "default" } else { keys.contains(&it.name) };
        is_wanted.then(|| vec![json!(it.name), json!(it.value), json!(source)])
    });
    Ok(Table::list(&["key", "value", "source"], rows))
}

/// Make these changes, all or none, and list them.
pub(super) fn alter(
    client: &mut Client,
    scope: Scope,
    name: &str,
    set: &[(String, String)],
    unset: &[String],
) -> anyhow::Result<Table> {
    if !unset.is_empty() {
        // Brokers accept the removal of any key.
        require_keys(scope, name, &client.describe_configs(scope as i8, name)?, unset)?;
    }
    let set = without_units(scope, set)?;
    let changes: Vec<_> = set
        .iter()
        .map(|(key, value)| (&**key, Some(&**value)))
        .chain(unset.iter().map(|key| (&**key, None)))
        .collect();
    client.alter_configs(scope as i8, name, &changes)?;
    let rows = changes.iter().map(|&(key, value)| {
        let is_hidden = scope == Scope::Broker && is_secret(key);
        vec![json!(key), json!(value.map(|it| if is_hidden { "[secret hidden]" } else { it }))]
    });
    Ok(Table::list(&["key", "value"], rows))
}

/// The settings with values such as `7d` and `1GiB` replaced by the plain numbers that brokers take.
pub(super) fn without_units(
    scope: Scope,
    settings: &[(String, String)],
) -> anyhow::Result<Vec<(String, String)>> {
    let converted = settings.iter().map(|(key, value)| {
        let plain =
            Definitions::find(scope, key).map_or(Ok(None), |definition| without_unit(definition, value));
        let plain = plain.map_err(|problem| anyhow!("invalid value {value} for {key}: {problem}"))?;
        Ok((key.clone(), plain.unwrap_or_else(|| value.clone())))
    });
    converted.collect()
}

pub(super) fn setting(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=').map(|(key, value)| (key.to_owned(), value.to_owned())).ok_or("write KEY=VALUE")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_work_for_every_kind_of_resource() {
        for (scope, text, expected) in [
            (Scope::Topic, "retention.ms=7d", "604800000"),
            (Scope::Topic, "segment.bytes=1GiB", "1073741824"),
            (Scope::Topic, "retention.bytes=-1", "-1"),
            (Scope::Topic, "unknown.to.us.ms=7d", "7d"),
            (Scope::Broker, "log.retention.ms=1h", "3600000"),
            (Scope::Group, "consumer.session.timeout.ms=50s", "50000"),
            (Scope::ClientMetrics, "interval.ms=1min", "60000"),
        ] {
            assert_eq!(without_units(scope, &[setting(text).unwrap()]).unwrap()[0].1, expected, "{text}");
        }
        let error = without_units(Scope::Topic, &[setting("retention.ms=1GiB").unwrap()]).unwrap_err();
        assert!(error.to_string().starts_with("invalid value 1GiB for retention.ms: "), "{error}");
    }
}
