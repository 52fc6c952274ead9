//! One rule for every route: it acts with the rights of the user who made it, for as long as that user has them.
//!
//! A user who repeats a binding or a declaration has made it too, so it works while one of its owners has the rights.
//!
//! A route is a binding, a dead-letter or alternate exchange, a queue that reads a topic, a schedule topic or a bridge. One that was made
//! without an authorizer, or by an earlier release, has no owner and never pauses. This file says what each needs, and is pure.

mod listing;
mod verdicts;

use ::topology::{Destination, Maker, OwnedRoute, RouteId, RoutingTable, Vhost};
use queue_types::Target;
use security::Principal;
use security::acl::{Action, CLUSTER, Operation, QueueResource, ResourceType};
use serde::{Deserialize, Serialize};

pub(crate) use self::listing::{list, paused};
pub(crate) use self::verdicts::{GuardedCatalog, Verdicts, start};
use crate::access::Client;
use crate::config::Security;
use crate::config::delivery::{DELIVERY_OWNER, DeliverTo};
use crate::metadata::{MetadataImage, TopicImage};

/// An operation on a resource, as ACLs name them.
pub(crate) type Permission = (Operation, ResourceType, String);

/// The value of [`DELIVERY_OWNER`].
#[derive(Serialize, Deserialize)]
struct DeliveryOwner {
    /// A controller of an earlier release may have changed the target since.
    target: (String, Option<String>),
    maker: Maker,
}

/// The owner that a route gets if this client makes it.
pub(crate) fn maker(image: &MetadataImage, client: Client<'_>) -> Maker {
    let name = client.principal.name();
    Maker::new(name.into(), client.address.ip(), image.access().users.contains(name))
}

pub(crate) fn delivery_owner(target: DeliverTo<'_>, maker: Maker) -> String {
    serde_json::to_string(&DeliveryOwner { target: identity(target), maker }).expect("it is plain data")
}

fn identity(target: DeliverTo<'_>) -> (String, Option<String>) {
    match target {
        DeliverTo::Topic(name) => (name.to_owned(), None),
        DeliverTo::Exchange { vhost, name } => (name.to_owned(), Some(vhost.to_owned())),
    }
}

/// The target of a schedule topic or a bridge, and its owner if it has one.
fn delivery(topic: &TopicImage) -> Option<(DeliverTo<'_>, Option<Maker>)> {
    let target = DeliverTo::of(&topic.configs)?;
    let stored =
        topic.configs.get(DELIVERY_OWNER).and_then(|it| serde_json::from_str::<DeliveryOwner>(it).ok());
    Some((target, stored.filter(|it| it.target == identity(target)).map(|it| it.maker)))
}

/// What it takes to deliver the records of a topic to a target.
pub(crate) fn delivery_needs(topic: &str, target: DeliverTo<'_>) -> Vec<Permission> {
    let read = on_topic(Operation::Read, topic);
    match target {
        DeliverTo::Topic(name) => vec![read, on_topic(Operation::Write, name)],
        DeliverTo::Exchange { vhost, name } => {
            vec![
                read,
                on(Operation::Describe, QueueResource::Vhost, vhost, ""),
                on_exchange(Operation::Write, vhost, name),
            ]
        }
    }
}

/// What it takes to make a route, apart from declaring its queue or exchange.
fn needs(host: &Vhost, id: &RouteId) -> Vec<Permission> {
    let vhost = &*host.name;
    let on_queue = |operation, name| on(operation, QueueResource::Queue, vhost, name);
    let mut needs = match id {
        RouteId::Binding(binding) => {
            let write = match &binding.destination {
                Destination::Queue(name) => on_queue(Operation::Write, name),
                Destination::Exchange(name) => on_exchange(Operation::Write, vhost, name),
            };
            let topic = stream_topic(host, &binding.destination).map(|it| on_topic(Operation::Write, it));
            [on_exchange(Operation::Read, vhost, &binding.source), write].into_iter().chain(topic).collect()
        }
        RouteId::DeadLetters(name) => vec![on_queue(Operation::Read, name)],
        RouteId::Alternate(name) => vec![on_exchange(Operation::Read, vhost, name)],
        RouteId::Feed(name) => Vec::from_iter(
            host.queue(name).and_then(|it| it.source_topic()).map(|it| on_topic(Operation::Read, it)),
        ),
        _ => return vec![on(Operation::Alter, QueueResource::Vhost, vhost, "")],
    };
    needs.extend(host.exchanges_of(id).into_iter().map(|name| on_exchange(Operation::Write, vhost, name)));
    needs.push(on(Operation::Describe, QueueResource::Vhost, vhost, ""));
    needs
}

fn stream_topic<'a>(host: &'a Vhost, destination: &Destination) -> Option<&'a str> {
    let Destination::Queue(name) = destination else { return None };
    let Target::Topic(topic) = &host.queue(name)?.target else { return None };
    Some(topic)
}

fn on(operation: Operation, resource: QueueResource, vhost: &str, name: &str) -> Permission {
    (operation, ResourceType::Cluster, resource.name(vhost, name))
}

fn on_exchange(operation: Operation, vhost: &str, name: &str) -> Permission {
    on(operation, QueueResource::Exchange, vhost, if name.is_empty() { "amq.default" } else { name })
}

fn on_topic(operation: Operation, name: &str) -> Permission {
    (operation, ResourceType::Topic, name.to_owned())
}

/// The cause of the latest maker, if every maker has one.
fn cause_of_all(route: &OwnedRoute, cause: impl Fn(&Maker) -> Option<String>) -> Option<String> {
    route.makers.iter().try_fold(None, |_, maker| cause(maker).map(Some))?
}

/// The users and ACLs at one moment.
#[derive(Clone, Copy)]
pub(crate) struct Judge<'a> {
    pub(crate) security: &'a Security,
    pub(crate) image: &'a MetadataImage,
}

impl Judge<'_> {
    /// Why a route of the topology is paused, if it is.
    fn route(self, table: &RoutingTable, route: &OwnedRoute) -> Option<String> {
        cause_of_all(route, |maker| self.maker(table, route, maker))
    }

    /// Why a route does not work with the rights of one of its makers.
    fn maker(self, table: &RoutingTable, route: &OwnedRoute, maker: &Maker) -> Option<String> {
        let cause = self.cause(maker, &needs(table.vhost(&route.vhost)?, &route.id))?;
        // An administrator may change the policies of every virtual host.
        let as_administrator = [(Operation::Alter, ResourceType::Cluster, CLUSTER.to_owned())];
        let is_allowed =
            matches!(route.id, RouteId::Policy(_)) && self.cause(maker, &as_administrator).is_none();
        (!is_allowed).then_some(cause)
    }

    /// Why the dead letters of a route may not reach this topic through the default exchange.
    fn dead_letters_to(self, table: &RoutingTable, route: &OwnedRoute, topic: &str) -> Option<String> {
        let needs = [on_topic(Operation::Write, topic)];
        cause_of_all(route, |maker| self.maker(table, route, maker).or_else(|| self.cause(maker, &needs)))
    }

    /// Why a schedule topic or a bridge is paused, if it is.
    pub(crate) fn delivery(self, topic: &TopicImage) -> Option<String> {
        let (target, maker) = delivery(topic)?;
        self.cause(&maker?, &delivery_needs(&topic.name, target))
    }

    /// What a user lacks, as a clause.
    fn cause(self, maker: &Maker, needs: &[Permission]) -> Option<String> {
        let (authorizer, access, user) =
            (self.security.authorizer.as_ref()?, self.image.access(), &*maker.user);
        if maker.is_stored && !access.users.contains(user) && !self.security.has_configured_user(user) {
            return Some(format!("its owner '{user}' was deleted"));
        }
        let principal = &Principal::user(user);
        let (operation, resource_type, name) =
            needs.iter().find(|&&(operation, resource_type, ref name)| {
                let action = Action { principal, address: maker.address, operation, resource_type, name };
                !authorizer.decide(&access.acls, action).is_allowed()
            })?;
        let resource = security::acl::Resource::from_stored(*resource_type, name);
        let (operation, kind) = (resource.kind.spell(*operation), resource.kind.name());
        Some(format!("its owner '{user}' lacks {operation} on {kind} '{}'", resource.name))
    }
}
