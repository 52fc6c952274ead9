//! `millrace vhost`.

use ::management::escape;
use admin::http::{Method, StatusCode};
use anyhow::bail;
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::api::{Api, ApiArgs, cells, is_not_found, items};
use super::common::confirm;
use crate::cli::remote::table::Table;

/// `millrace vhost`.
#[derive(Debug, Args)]
#[command(mut_arg("vhost", |it| it.hide(true)))]
pub struct VhostArgs {
    #[command(flatten)]
    api: ApiArgs,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// List the virtual hosts with their limits.
    List,
    /// Create a virtual host, or change the given properties of an existing one.
    #[command(alias = "declare")]
    Create(CreateArgs),
    /// Change the given properties of a virtual host that exists.
    Set(CreateArgs),
    /// Delete a virtual host with all its queues, messages, exchanges and policies.
    Delete {
        /// The virtual host.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        name: String,
        /// Succeed if it does not exist.
        #[arg(long)]
        if_exists: bool,
        /// Do not ask for confirmation on a terminal.
        #[arg(long, short)]
        yes: bool,
    },
}

#[derive(Debug, Args)]
struct CreateArgs {
    /// The virtual host.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    name: String,
    /// What it is for.
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// Its tags, separated by commas.
    #[arg(long)]
    tags: Option<String>,
    /// The type of queues that are declared without one.
    #[arg(long, value_name = "TYPE", value_parser = ["classic", "quorum", "stream"])]
    default_queue_type: Option<String>,
    /// Refuse connections beyond this number. -1 removes the limit.
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    max_connections: Option<i64>,
    /// Refuse queues beyond this number. -1 removes the limit.
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    max_queues: Option<i64>,
}

impl VhostArgs {
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        let api = &self.api.api()?;
        api.print(&match &self.verb {
            Verb::List => list(api)?,
            Verb::Create(args) => args.run(api)?,
            Verb::Set(args) if find(api, &args.name)?.is_none() => bail!(missing(&args.name)),
            Verb::Set(args) => args.run(api).map(|_| Table::list(&["changed"], [vec![json!(args.name)]]))?,
            Verb::Delete { name, if_exists, yes } => {
                confirm(*yes, || {
                    Ok(find(api, name)?
                        .map(|_| format!("virtual host {name} with all its queues and messages")))
                })?;
                let row = match api.send(Method::DELETE, &path(name), Vec::new()) {
                    Ok(_) => Some(vec![json!(name)]),
                    Err(error) if !is_not_found(&error) => return Err(error),
                    Err(_) if *if_exists => None,
                    Err(_) => bail!(missing(name)),
                };
                Table::list(&["deleted"], row)
            }
        })
    }
}

impl CreateArgs {
    fn run(&self, api: &Api) -> anyhow::Result<Table> {
        // A PUT resets the properties that it does not name.
        let mut properties = find(api, &self.name)?.unwrap_or_else(|| json!({}));
        for (field, value) in [
            ("description", &self.description),
            ("tags", &self.tags),
            ("default_queue_type", &self.default_queue_type),
        ] {
            if value.is_some() {
                properties[field] = json!(value);
            }
        }
        let (status, _) = api.send(Method::PUT, &path(&self.name), properties.to_string().into())?;
        for (limit, value) in [("max-connections", self.max_connections), ("max-queues", self.max_queues)] {
            let path = format!("vhost-limits/{}/{limit}", escape(&self.name));
            match value {
                None => continue,
                Some(..0) => api.send(Method::DELETE, &path, Vec::new())?,
                Some(_) => api.send(Method::PUT, &path, json!({"value": value}).to_string().into())?,
            };
        }
        Ok(Table::list(&["vhost", "created"], [vec![json!(self.name), json!(status == StatusCode::CREATED)]]))
    }
}

fn missing(name: &str) -> String {
    format!("virtual host {name} does not exist; see `millrace vhost list`")
}

fn path(name: &str) -> String {
    format!("vhosts/{}", escape(name))
}

fn find(api: &Api, name: &str) -> anyhow::Result<Option<Value>> {
    match api.send(
        Method::GET,
        &format!("{}?columns=description,tags,default_queue_type", path(name)),
        Vec::new(),
    ) {
        Err(error) if is_not_found(&error) => Ok(None),
        response => Ok(Some(response?.1)),
    }
}

fn list(api: &Api) -> anyhow::Result<Table> {
    const FIELDS: &str = "name,messages,default_queue_type,tags,description";
    let (vhosts, limits) = (api.get(&format!("vhosts?columns={FIELDS}"))?, api.get("vhost-limits")?);
    let rows = items(&vhosts).map(|vhost| {
        let limits = items(&limits).find(|it| it["vhost"] == vhost["name"]).unwrap_or(&Value::Null);
        [cells(vhost, FIELDS), cells(limits, "value.max-connections,value.max-queues")].concat()
    });
    Ok(Table::list(
        &["vhost", "messages", "default_queue_type", "tags", "description", "max_connections", "max_queues"],
        rows,
    ))
}
