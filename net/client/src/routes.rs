//! Bindings, dead-letter targets, feeds, schedules and bridges, with their owners. Millrace serves this as a config resource.

use security::acl::{Kind, QueueResource, Resource};
use serde::{Deserialize, Serialize};

use crate::{Client, Result};

/// The resource type in DescribeConfigs. The resource's name is a [`Filter`], and its description is a [`Listed`], both in JSON.
pub const RESOURCE_TYPE: i8 = 116;

/// Which routes to list. The default is all.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Filter {
    /// Only those of this user.
    pub owner: Option<String>,
    /// Only those that need a right on this resource, which is given by the code of its type and its name in ACLs.
    pub resource: Option<(i8, String)>,
    /// Only those with this text in a name, in any case.
    pub text: Option<String>,
}

/// One way in which the broker moves messages without a client.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Route {
    /// `binding`, `dead letters`, `alternate exchange`, `policy`, `feed`, `schedule` or `bridge`.
    pub kind: String,
    /// Its virtual host, unless it only has topics.
    pub vhost: Option<String>,
    /// Where it starts, such as `exchange 'events'`.
    pub from: String,
    /// Where it ends.
    pub to: String,
    /// The key of a binding.
    pub key: Option<String>,
    /// The users with whose rights it acts. There are none if it was made without an authorizer, or by an earlier release.
    pub owners: Vec<String>,
    /// Why it is paused.
    pub paused: Option<String>,
    /// For a binding of a stream that has no owner, the topic to which each publisher must be allowed to write.
    pub publishers_need: Option<String>,
}

/// The first routes that a filter selects.
#[derive(Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Listed {
    /// At most [`Self::ROUTES_MAX`], the paused ones first.
    pub routes: Vec<Route>,
    /// How many there are.
    pub total: usize,
}

impl Filter {
    /// Whether a route has the filter's text.
    #[must_use]
    pub fn matches_text(&self, route: &Route) -> bool {
        let mut names =
            [&route.kind, &route.from, &route.to].into_iter().chain(&route.owners).chain(&route.key);
        self.text
            .as_ref()
            .map(|it| it.to_lowercase())
            .is_none_or(|text| names.any(|it| it.to_lowercase().contains(&text)))
    }
}

impl Route {
    /// A route without an owner.
    #[must_use]
    pub fn new(kind: &str, vhost: Option<&str>, from: String, to: String) -> Self {
        Self { kind: kind.to_owned(), vhost: vhost.map(str::to_owned), from, to, ..Self::default() }
    }

    /// Its state, in words.
    #[must_use]
    pub fn state(&self) -> String {
        match (&self.paused, &self.publishers_need) {
            (Some(cause), _) => format!("paused: {cause}"),
            (None, Some(topic)) => format!("active; each publisher needs write on topic '{topic}'"),
            (None, None) => "active".to_owned(),
        }
    }
}

impl Listed {
    /// The most routes in one response.
    pub const ROUTES_MAX: usize = 1_000;
}

impl Extend<Route> for Listed {
    fn extend<T: IntoIterator<Item = Route>>(&mut self, routes: T) {
        for route in routes {
            let paused = || self.routes.partition_point(|it| it.paused.is_some());
            let at = if route.paused.is_some() { paused() } else { self.routes.len() };
            self.routes.insert(at, route);
            self.routes.truncate(Self::ROUTES_MAX);
            self.total += 1;
        }
    }
}

/// The value of [`Filter::resource`] for a resource. The routes of an MQTT topic are those of the exchange `amq.topic`.
#[must_use]
pub fn end_at(resource: &Resource) -> (i8, String) {
    let exchange = Resource::new(Kind::Queues(QueueResource::Exchange), "amq.topic", None);
    let (resource_type, name) =
        if resource.kind == Kind::MqttTopic { exchange.stored() } else { resource.stored() };
    (resource_type as i8, name)
}

/// The routes that a filter selects. `None` if the broker does not know the request.
///
/// # Errors
/// The broker does not respond, or refuses. This needs the Describe permission on the cluster.
pub fn list(client: &mut Client, filter: &Filter) -> Result<Option<Listed>> {
    client.json_document(RESOURCE_TYPE, filter)
}
