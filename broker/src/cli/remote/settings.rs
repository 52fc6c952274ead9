//! `millrace config get`, `set` and `unset`: the settings of a running cluster.

use clap::{Args, Subcommand};
use net::protocol::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};
use serde_json::json;

use super::brokers::{Brokers, Target, only};
use super::client::{Client, check};
use super::{Remote, Table};
use crate::config::Scope;

/// What to do with them.
#[derive(Debug, Subcommand)]
pub enum SettingsCommand {
    /// List what is set, and where
    Get(GetArgs),
    /// Change settings while the cluster runs
    Set(SetArgs),
    /// Have settings inherited again
    Unset(UnsetArgs),
}

#[derive(Debug, Args)]
pub struct GetArgs {
    #[command(flatten)]
    of: Resource,
    /// Only these
    keys: Vec<String>,
    /// Defaults, too
    #[arg(long)]
    all: bool,
}

#[derive(Debug, Args)]
pub struct SetArgs {
    #[command(flatten)]
    of: Resource,
    #[arg(required = true, value_name = "KEY=VALUE", value_parser = setting)]
    settings: Vec<(String, String)>,
}

#[derive(Debug, Args)]
pub struct UnsetArgs {
    #[command(flatten)]
    of: Resource,
    #[arg(required = true)]
    keys: Vec<String>,
}

#[derive(Debug, Args)]
#[group(multiple = false)]
struct Resource {
    /// Of this topic; if nothing is named, the defaults of all brokers
    #[arg(long)]
    topic: Option<String>,
    /// Of this broker
    #[arg(long, value_name = "ID")]
    broker: Option<i32>,
    /// Of this group
    #[arg(long)]
    group: Option<String>,
    /// Of this subscription to clients' metrics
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
        let talk = |client: &mut Client| match self {
            Self::Get(args) => get(client, scope, &name, args),
            Self::Set(args) => alter(client, scope, &name, &args.settings, &[]),
            Self::Unset(args) => alter(client, scope, &name, &[], &args.keys),
        };
        remote.print(&match of.broker {
            Some(id) => {
                let mut brokers = Brokers::connect(remote)?;
                let runs = brokers.metadata.brokers.iter().any(|it| it.node_id == id);
                anyhow::ensure!(runs, "no broker {id} runs: `millrace cluster brokers` names all");
                brokers.ask(Target::Broker(id), talk)?
            }
            None => talk(&mut remote.connect()?)?,
        })
    }
}

fn get(
    client: &mut Client,
    scope: Scope,
    resource_name: &str,
    GetArgs { keys, all, .. }: &GetArgs,
) -> anyhow::Result<Table> {
    let resources =
        [DescribeConfigsResource { resource_type: scope as i8, resource_name, configuration_keys: None }];
    let mut told = only(
        client
            .call(4, &DescribeConfigsRequest { resources: resources[..].into(), ..Default::default() })?
            .results,
    )?;
    check(told.error_code, told.error_message.as_deref())?;
    // Of the defaults of all brokers only those are told that are set.
    if let Some(key) =
        keys.iter().find(|key| !resource_name.is_empty() && told.configs.iter().all(|it| it.name != **key))
    {
        anyhow::bail!("{resource_name} has no setting {key}: --all lists them");
    }
    told.configs.sort_by(|a, b| a.name.cmp(&b.name));
    let rows = told.configs.iter().filter_map(|it| {
        let source = *SOURCES.get(usize::from(it.config_source.cast_unsigned())).unwrap_or(&SOURCES[0]);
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
    let changes: Vec<_> = set
        .iter()
        .map(|(key, value)| (&**key, Some(&**value)))
        .chain(unset.iter().map(|key| (&**key, None)))
        .collect();
    client.alter_configs(scope as i8, name, &changes)?;
    Ok(Table::list(&["key", "value"], changes.iter().map(|(key, value)| vec![json!(key), json!(value)])))
}

pub(super) fn setting(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=').map(|(key, value)| (key.to_owned(), value.to_owned())).ok_or("write KEY=VALUE")
}
