//! Routes with their owners, for operators. It visits the whole topology, so it must not run on a shard. Pure.

use ::topology::{Destination, Maker, OwnedRoute, RouteId, RoutingTable, Vhost};
use client::routes::{Filter, Listed, Route};
use queue_types::Value;
use security::acl::ResourceType;

use super::{Judge, Permission, delivery, delivery_needs, needs, stream_topic};
use crate::config::delivery::DeliverTo;
use crate::metadata::TopicImage;

/// The routes that a filter selects and whose topics are visible, the paused ones first.
pub(crate) fn list(
    judge: Judge<'_>,
    table: &RoutingTable,
    filter: &Filter,
    is_visible: &dyn Fn(&str) -> bool,
) -> Listed {
    let is_selected = |makers: &[Maker], needs: &[Permission]| {
        let touches =
            |(kind, name): &(i8, String)| needs.iter().any(|it| (it.1 as i8, &it.2) == (*kind, name));
        filter.owner.as_ref().is_none_or(|owner| makers.iter().any(|it| *it.user == **owner))
            && filter.resource.as_ref().is_none_or(touches)
            && needs.iter().all(|(_, kind, name)| *kind != ResourceType::Topic || is_visible(name))
    };
    let mut listed = Listed::default();
    for topic in judge.image.has_bridges().then(|| judge.image.topics()).into_iter().flatten() {
        if delivery(topic).is_some_and(|(target, maker)| {
            is_selected(maker.as_slice(), &delivery_needs(&topic.name, target))
        }) {
            listed.extend(of_topic(judge, topic).filter(|it| filter.matches_text(it)));
        }
    }
    for host in table.vhosts() {
        let is_chosen =
            |id: &RouteId| is_selected(host.owned_route(id).map_or(&[], |it| &it.makers), &needs(host, id));
        let routes = host.route_ids().filter(is_chosen).map(|id| of_topology(judge, table, host, &id));
        listed.extend(routes.filter(|it| filter.matches_text(it)));
    }
    listed
}

/// Each paused route: its topic if it starts at one, its name, and the cause.
pub(crate) fn paused<'a>(
    judge: Judge<'a>,
    table: &'a RoutingTable,
) -> impl Iterator<Item = (Option<&'a str>, String, String)> {
    let topics = judge.image.has_bridges().then(|| judge.image.topics()).into_iter().flatten();
    let deliveries = topics.filter_map(move |topic| {
        let route = of_topic(judge, topic)?;
        Some((Some(&*topic.name), format!("{} to {}", route.kind, route.to), route.paused?))
    });
    let owned = table.vhosts().flat_map(|host| host.owned_routes().map(move |route| (host, route)));
    deliveries.chain(
        owned.filter_map(move |(host, route)| Some((None, name(route), cause(judge, table, host, route)?))),
    )
}

/// A route in words.
pub(super) fn name(route: &OwnedRoute) -> String {
    let what = match &route.id {
        RouteId::Binding(it) => {
            format!("binding from exchange '{}' to {}", it.source, destination(&it.destination))
        }
        RouteId::DeadLetters(queue) => format!("dead letters of queue '{queue}'"),
        RouteId::Feed(queue) => format!("feed of queue '{queue}'"),
        RouteId::Alternate(exchange) => format!("alternate exchange of '{exchange}'"),
        RouteId::Policy(policy) => format!("policy '{policy}'"),
        _ => "route".to_owned(),
    };
    format!("{what} in vhost '{}'", route.vhost)
}

/// Why a route is paused, which includes dead letters that the default exchange may not take to a stream.
fn cause(judge: Judge<'_>, table: &RoutingTable, host: &Vhost, route: &OwnedRoute) -> Option<String> {
    judge.route(table, route).or_else(|| {
        let (settings, prefix) = match &route.id {
            RouteId::DeadLetters(queue) => (&host.queue(queue)?.spec.arguments, "x-"),
            RouteId::Policy(name) => (&host.policy(::topology::PolicyKind::User, name)?.spec.definition, ""),
            _ => return None,
        };
        let text = |key| settings.get(&format!("{prefix}dead-letter-{key}")).and_then(Value::as_str);
        let queue = text("routing-key").filter(|_| text("exchange") == Some(""))?;
        judge.dead_letters_to(table, route, stream_topic(host, &Destination::Queue(queue.into()))?)
    })
}

fn destination(destination: &Destination) -> String {
    match destination {
        Destination::Queue(name) => format!("queue '{name}'"),
        Destination::Exchange(name) => format!("exchange '{name}'"),
    }
}

fn of_topic(judge: Judge<'_>, topic: &TopicImage) -> Option<Route> {
    let ((target, maker), from) = (delivery(topic)?, format!("topic '{}'", topic.name));
    let mut route = match target {
        DeliverTo::Topic(name) => Route::new("schedule", None, from, format!("topic '{name}'")),
        DeliverTo::Exchange { vhost, name } => {
            Route::new("bridge", Some(vhost), from, format!("exchange '{name}'"))
        }
    };
    (route.owners, route.paused) =
        (maker.iter().map(|it| it.user.to_string()).collect(), judge.delivery(topic));
    Some(route)
}

fn of_topology(judge: Judge<'_>, table: &RoutingTable, host: &Vhost, id: &RouteId) -> Route {
    let named = |name: &&str| format!("exchange '{}'", if name.is_empty() { "amq.default" } else { name });
    let exchanges = Vec::from_iter(host.exchanges_of(id).iter().map(named)).join(", ");
    let (kind, from, to) = match id {
        RouteId::Binding(it) => {
            ("binding", format!("exchange '{}'", it.source), destination(&it.destination))
        }
        RouteId::DeadLetters(queue) => ("dead letters", format!("queue '{queue}'"), exchanges),
        RouteId::Alternate(exchange) => ("alternate exchange", format!("exchange '{exchange}'"), exchanges),
        RouteId::Feed(queue) => {
            let topic = host.queue(queue).and_then(|it| it.source_topic()).unwrap_or_default();
            ("feed", format!("topic '{topic}'"), format!("queue '{queue}'"))
        }
        RouteId::Policy(policy) => ("policy", format!("policy '{policy}'"), exchanges),
        _ => ("route", String::new(), exchanges),
    };
    let (mut route, owned) = (Route::new(kind, Some(&host.name), from, to), host.owned_route(id));
    route.owners = owned.iter().flat_map(|it| &it.makers).map(|it| it.user.to_string()).collect();
    route.paused = owned.and_then(|it| cause(judge, table, host, it));
    if let RouteId::Binding(binding) = id {
        route.key = Some(binding.key.to_string());
        let is_checked = owned.is_none() && judge.security.authorizer.is_some();
        route.publishers_need =
            stream_topic(host, &binding.destination).filter(|_| is_checked).map(str::to_owned);
    }
    route
}
