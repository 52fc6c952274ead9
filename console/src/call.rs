//! One request to the API, as its handler sees it.

use std::net::SocketAddr;
use std::ops::Deref;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use ::security::Principal;
use ::security::acl::{Action, Operation, ResourceType};
use client::brokers::Brokers;
use client::{Bootstrap, Client};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use crate::cache::Key;
use crate::command::quote;
use crate::relay::Cluster;
use crate::url::Parameters;
use crate::{Command, Error, Event, Reply, Result, Rules, Settings, User};

/// A request of an authenticated user.
pub struct Call<'a> {
    pub(crate) cluster: Cluster,
    pub(crate) user: User,
    pub(crate) rules: Rules,
    /// Those of the path and of the query string.
    pub(crate) parameters: Parameters,
    /// The console's URL for this user.
    pub(crate) origin: String,
    pub(crate) body: &'a [u8],
}

impl Deref for Call<'_> {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

impl Call<'_> {
    /// A parameter of the path or the query string.
    pub fn optional(&self, name: &str) -> Option<&str> {
        self.parameters.get(name).map(String::as_str)
    }

    /// A required parameter.
    pub fn text(&self, name: &str) -> Result<&str> {
        self.optional(name).ok_or_else(|| Error::bad_request(format!("the parameter {name} is missing")))
    }

    /// The value of a parameter, unless it is missing or empty.
    pub fn parse<T: FromStr>(&self, name: &str) -> Result<Option<T>> {
        let parse = |text: &str| {
            text.parse().map_err(|_| Error::bad_request(format!("invalid value for {name}: {text}")))
        };
        self.optional(name).filter(|text| !text.is_empty()).map(parse).transpose()
    }

    /// Whether a parameter is present, and neither empty, `false` nor `0`.
    pub fn flag(&self, name: &str) -> bool {
        !matches!(self.optional(name), None | Some("" | "false" | "0"))
    }

    /// The request body. An empty one counts as `{}`.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T> {
        serde_json::from_slice(if self.body.is_empty() { b"{}" } else { self.body })
            .map_err(|error| Error::bad_request(format!("invalid request body: {error}")))
    }

    /// The user.
    pub const fn user(&self) -> &Principal {
        &self.user.principal
    }

    /// Where the request comes from.
    pub const fn address(&self) -> SocketAddr {
        self.user.address
    }

    /// The console's settings.
    pub fn settings(&self) -> &Settings {
        &self.console.settings
    }

    /// The users and ACLs at the start of the request.
    pub const fn rules(&self) -> &Rules {
        &self.rules
    }

    const fn action<'a>(
        &'a self,
        operation: Operation,
        resource_type: ResourceType,
        name: &'a str,
    ) -> Action<'a> {
        Action { principal: self.user(), address: self.address().ip(), operation, resource_type, name }
    }

    /// Whether the user has a permission. A denial is not audited.
    pub fn may(&self, operation: Operation, resource_type: ResourceType, name: &str) -> bool {
        self.rules.allow(self.action(operation, resource_type, name))
    }

    /// Fail, and audit the denial, unless the user has a permission.
    pub fn require(&self, operation: Operation, resource_type: ResourceType, name: &str) -> Result<()> {
        if self.may(operation, resource_type, name) {
            return Ok(());
        }
        self.console.backend.audit(&self.user, Event::Denied(operation, resource_type, name.to_owned()));
        Err(Error::denied(self.action(operation, resource_type, name)))
    }

    /// The source of the user's Kafka clients.
    pub fn bootstrap(&self) -> &dyn Bootstrap {
        &self.cluster
    }

    /// A Kafka client for this node.
    pub fn client(&self) -> Result<Client> {
        self.client_of(self.node())
    }

    /// Kafka clients for all brokers, with the metadata of all topics.
    pub fn brokers(&self) -> Result<Brokers<'_>> {
        Ok(Brokers::connect(self.bootstrap())?)
    }

    /// The same with the metadata of `topics` only.
    pub fn brokers_for(&self, topics: &[&str]) -> Result<Brokers<'_>> {
        Ok(Brokers::connect_for(self.bootstrap(), topics)?)
    }

    /// The user's view of queues.
    pub fn queues(&self) -> Result<Box<dyn management::Session>> {
        self.console.backend.queues(&self.user)
    }

    /// Share a result between this user's requests for `max_age`, or until a change is made through this node.
    pub fn cached<T: Send + Sync + 'static>(
        &self,
        name: &str,
        max_age: Duration,
        compute: impl FnOnce() -> Result<T>,
    ) -> Result<Arc<T>> {
        let key = Key {
            name: name.to_owned(),
            principal: self.user().clone(),
            address: self.address().ip(),
            acls: Arc::clone(&self.rules.acls),
        };
        self.console.cache.get(key, max_age, compute)
    }

    /// A command that connects to this node with Kafka's protocol.
    pub fn command(&self, subcommand: &str) -> Command {
        Command::new(subcommand).connecting(&command_options(self.settings()))
    }

    /// A command that connects to this node's management API.
    pub fn queue_command(&self, subcommand: &str) -> Command {
        Command::new(subcommand).connecting(&queue_command_options(&self.origin))
    }

    /// Whether the request only asks what a change would do.
    pub fn is_preview(&self) -> bool {
        self.flag("preview")
    }

    /// Apply a change unless the request is a preview. The response has the command, and the fields of the result.
    pub fn change<T: Serialize>(&self, command: Command, apply: impl FnOnce() -> Result<T>) -> Result<Reply> {
        if self.is_preview() {
            return Reply::json(&json!({"command": command, "preview": true}));
        }
        let mut fields = match serde_json::to_value(apply()?).map_err(Error::internal)? {
            Value::Object(fields) => fields,
            Value::Null => Map::new(),
            other => Map::from_iter([("result".to_owned(), other)]),
        };
        fields.insert("command".to_owned(), command.to_string().into());
        Reply::json(&fields)
    }
}

pub(crate) fn command_options(settings: &Settings) -> String {
    match settings.bootstrap.as_str() {
        "127.0.0.1:9092" | "localhost:9092" => String::new(),
        address => format!("--bootstrap-server {}", quote(address)),
    }
}

pub(crate) fn queue_command_options(origin: &str) -> String {
    match origin {
        "http://127.0.0.1:15672" | "http://localhost:15672" => String::new(),
        url => format!("--url {}", quote(url)),
    }
}
