//! `millrace policy`.

use ::management::escape;
use admin::http::{Method, StatusCode};
use anyhow::{anyhow, bail};
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use serde_json::json;

use super::api::{Api, ApiArgs, cells, is_not_found, items};
use super::common::{Field, field, object};
use crate::cli::remote::table::Table;

/// `millrace policy`.
#[derive(Debug, Args)]
pub struct PolicyArgs {
    /// Work with operator policies, which cap what other policies and arguments can set.
    #[arg(long, global = true)]
    operator: bool,
    #[command(flatten)]
    api: ApiArgs,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// List the policies.
    List,
    /// Create or replace a policy. It applies at once, also to existing queues and their messages.
    #[command(alias = "create", alias = "declare")]
    Set(SetArgs),
    /// Delete a policy. One with a lower priority may then apply in its place.
    Delete {
        /// The policy.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        name: String,
        /// Succeed if it does not exist.
        #[arg(long)]
        if_exists: bool,
    },
}

#[derive(Debug, Args)]
struct SetArgs {
    /// The policy.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    name: String,
    /// A regular expression for the names that it applies to, such as ^orders.
    pattern: String,
    /// Its settings, such as max-length=1000.
    #[arg(required = true, value_name = "KEY=VALUE", value_parser = setting)]
    definition: Vec<Field>,
    /// The kind of object that it applies to.
    #[arg(long, value_name = "KIND", default_value = "all")]
    #[arg(value_parser = ["all", "queues", "classic_queues", "quorum_queues", "streams", "exchanges"])]
    apply_to: String,
    /// Of the policies that match, only the one with the highest priority applies.
    #[arg(long, value_name = "N", default_value_t = 0, allow_negative_numbers = true)]
    priority: i64,
}

impl PolicyArgs {
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        let (api, collection) =
            (&self.api.api()?, if self.operator { "operator-policies" } else { "policies" });
        let vhost = api.vhost();
        let path = |name: &str| format!("{collection}/{}/{}", escape(vhost), escape(name));
        api.print(&match &self.verb {
            Verb::List => {
                let policies = api.get(&api.collection(collection))?;
                let rows =
                    items(&policies).map(|it| cells(it, "vhost,name,pattern,apply-to,priority,definition"));
                Table::list(&["vhost", "policy", "pattern", "apply_to", "priority", "definition"], rows)
            }
            Verb::Set(args) => args.run(api, &path(&args.name))?,
            Verb::Delete { name, if_exists } => {
                let row = match api.send(Method::DELETE, &path(name), Vec::new()) {
                    Ok(_) => Some(vec![json!(name)]),
                    Err(error) if !is_not_found(&error) => return Err(error),
                    Err(_) if *if_exists => None,
                    Err(_) => bail!(
                        "policy {name} does not exist in virtual host {vhost}; see `millrace policy list`"
                    ),
                };
                Table::list(&["deleted"], row)
            }
        })
    }
}

impl SetArgs {
    fn run(&self, api: &Api, path: &str) -> anyhow::Result<Table> {
        let policy = json!({
            "pattern": self.pattern, "apply-to": self.apply_to, "priority": self.priority,
            "definition": object(&self.definition, []),
        });
        // RabbitMQ's validation errors have several lines, and Erlang's quotes.
        let (status, _) = api.send(Method::PUT, path, policy.to_string().into()).map_err(|error| {
            anyhow!(
                "{}",
                api.explain(error, None)
                    .to_string()
                    .trim()
                    .replace("\n\n", ": ")
                    .replace("<<\"", "'")
                    .replace("\">>", "'")
            )
        })?;
        Ok(Table::list(
            &["policy", "created"],
            [vec![json!(self.name), json!(status == StatusCode::CREATED)]],
        ))
    }
}

/// The name of an exchange or a routing key stays text, even if it looks like a number.
fn setting(text: &str) -> Result<Field, &'static str> {
    let (key, value) = field(text)?;
    let is_name = key.ends_with("-exchange") || key.ends_with("-routing-key");
    Ok((key, if is_name && !value.is_string() { value.to_string().into() } else { value }))
}
