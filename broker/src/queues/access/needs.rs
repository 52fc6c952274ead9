//! Which permissions each change of the topology needs. They are RabbitMQ's, plus those on the topic of a stream. Pure.

use std::sync::Arc;

use ::topology::{Binding, Change, Destination, QueueSpec, RoutingTable, names};
use queue_types::{QueueKind, Table, Target, Value};
use security::acl::Operation;

use super::{Kind, Right, Role};
use crate::metadata::MetadataImage;
use crate::queues::streams;

/// One permission.
pub(super) enum Need<'a> {
    Role(Role<'a>),
    /// On a queue or exchange in the vhost of the request.
    Right(Right, Kind, &'a str),
    Topic(Operation, Arc<str>),
}

/// A change, as authorization and the audit log see it.
pub(super) struct Request<'a> {
    pub(super) action: &'static str,
    pub(super) vhost: &'a str,
    pub(super) name: &'a str,
    pub(super) needs: Vec<Need<'a>>,
}

impl<'a> Request<'a> {
    /// `None` if it needs no permission.
    pub(super) fn of(change: &'a Change, table: &'a RoutingTable, image: &MetadataImage) -> Option<Self> {
        let administrator = || vec![Need::Role(Role::Administrator)];
        if let Some((vhost, component, name, value)) = change.parameter() {
            let [put, delete] = match component {
                "shovel" => ["shovel.put", "shovel.delete"],
                "mqtt-bridge" => ["mqtt-bridge.put", "mqtt-bridge.delete"],
                _ => ["parameter.put", "parameter.delete"],
            };
            let action = if value.is_some() { put } else { delete };
            return Some(Self { action, vhost, name, needs: administrator() });
        }
        let of_policy = |vhost, kind: &_| match kind {
            ::topology::PolicyKind::User => vec![Need::Role(Role::PolicyMaker(vhost))],
            ::topology::PolicyKind::Operator => administrator(),
        };
        let (action, vhost, name, needs): (_, &str, &str, _) = match change {
            Change::PutVhost { vhost, .. } => ("vhost.put", vhost, "", administrator()),
            Change::DeleteVhost { vhost } => {
                let mut needs = administrator();
                needs.extend(table.stream_topics_in(vhost).filter_map(|topic| to_delete_topic(image, topic)));
                ("vhost.delete", vhost, "", needs)
            }
            Change::PutPolicy { vhost, kind, name, .. } => {
                ("policy.put", vhost, name, of_policy(vhost, kind))
            }
            Change::DeletePolicy { vhost, kind, name } => {
                ("policy.delete", vhost, name, of_policy(vhost, kind))
            }
            Change::DeclareExchange { vhost, name, spec } => {
                ("exchange.declare", vhost, name, to_declare(Kind::Exchange, name, &spec.arguments))
            }
            Change::DeleteExchange { vhost, name, .. } => {
                ("exchange.delete", vhost, name, vec![Need::Right(Right::Configure, Kind::Exchange, name)])
            }
            Change::DeclareQueue { vhost, name, spec, .. } => {
                let mut needs = to_declare(Kind::Queue, name, &spec.arguments);
                let source = spec.arguments.get("x-millrace-topic").and_then(Value::as_bytes);
                needs.extend(
                    source.map(|it| Need::Topic(Operation::Read, String::from_utf8_lossy(it).into())),
                );
                needs.extend(to_declare_stream(table, image, vhost, name, spec));
                ("queue.declare", vhost, name, needs)
            }
            Change::RemoveQueue { id } => {
                let queue = table.queue_by_id(*id)?;
                let mut needs = vec![Need::Right(Right::Configure, Kind::Queue, &queue.name)];
                if let Target::Topic(topic) = &queue.target {
                    needs.extend(to_delete_topic(image, topic));
                }
                ("queue.delete", &queue.vhost, &queue.name, needs)
            }
            Change::Bind { vhost, binding, .. } => {
                ("bind", vhost, binding.destination.name(), to_bind(table, vhost, binding))
            }
            Change::Unbind { vhost, binding, .. } => {
                ("unbind", vhost, binding.destination.name(), to_bind(table, vhost, binding))
            }
            Change::CleanUp { .. } | Change::Subscriptions { .. } | Change::EndSessions { .. } => {
                ("clean-up", "", "", administrator())
            }
            Change::Release { .. } => return None,
        };
        Some(Self { action, vhost, name, needs })
    }
}

/// Clients repeat their declarations with every connection, which would flood the audit log.
pub(super) fn is_routine(change: &Change, table: &RoutingTable) -> bool {
    match change {
        Change::DeclareExchange { vhost, name, .. } => {
            table.vhost(vhost).is_some_and(|it| it.exchange(name).is_some())
        }
        Change::DeclareQueue { vhost, name, spec, .. } => {
            spec.exclusive || table.vhost(vhost).is_some_and(|it| it.queue(name).is_some())
        }
        _ => false,
    }
}

/// A dead-letter or alternate exchange moves messages on the declaring user's behalf.
fn to_declare<'a>(kind: Kind, name: &'a str, arguments: &'a Table) -> Vec<Need<'a>> {
    let argument = match kind {
        Kind::Queue => "x-dead-letter-exchange",
        Kind::Exchange => "alternate-exchange",
    };
    let mut needs = vec![Need::Right(Right::Configure, kind, name)];
    if let Some(exchange) = arguments.get(argument).and_then(Value::as_bytes) {
        needs.push(Need::Right(Right::Read, kind, name));
        // No ACL can name an exchange that is not text.
        needs.push(str::from_utf8(exchange).map_or(Need::Role(Role::Administrator), |exchange| {
            Need::Right(Right::Write, Kind::Exchange, exchange)
        }));
    }
    needs
}

fn to_declare_stream<'a>(
    table: &RoutingTable,
    image: &MetadataImage,
    vhost: &str,
    name: &str,
    spec: &QueueSpec,
) -> Option<Need<'a>> {
    let existing = table.vhost(vhost)?.queue(name).map(|it| it.kind);
    let declared = table.check_queue(vhost, name, spec).ok().map(|it| it.settings.kind);
    [existing, declared].contains(&Some(QueueKind::Stream)).then(|| {
        let topic = names::stream_topic(vhost, name);
        // A new stream controls the retention of a topic that an earlier stream has left behind.
        let only_uses = image.topic(&topic).is_some_and(|it| existing.is_some() || !streams::is_owned(it));
        Need::Topic(if only_uses { Operation::Describe } else { Operation::Create }, topic)
    })
}

/// A topic that existed before its stream is not deleted with it.
fn to_delete_topic<'a>(image: &MetadataImage, topic: &Arc<str>) -> Option<Need<'a>> {
    image
        .topic(topic)
        .is_none_or(|it| streams::is_owned(it))
        .then(|| Need::Topic(Operation::Delete, Arc::clone(topic)))
}

fn to_bind<'a>(table: &RoutingTable, vhost: &str, binding: &'a Binding) -> Vec<Need<'a>> {
    let (kind, name, queue) = match &binding.destination {
        Destination::Queue(name) => (Kind::Queue, name, table.vhost(vhost).and_then(|it| it.queue(name))),
        Destination::Exchange(name) => (Kind::Exchange, name, None),
    };
    let mut needs = vec![
        Need::Right(Right::Write, kind, name),
        Need::Right(Right::Read, Kind::Exchange, &binding.source),
    ];
    needs.extend(queue.and_then(|it| on_topic(Operation::Write, &it.target)));
    needs
}

fn on_topic<'a>(operation: Operation, target: &Target) -> Option<Need<'a>> {
    let Target::Topic(topic) = target else { return None };
    Some(Need::Topic(operation, Arc::clone(topic)))
}
