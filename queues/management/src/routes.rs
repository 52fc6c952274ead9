//! The paths under `/api`.

use crate::Result;
use crate::call::Call;
use crate::components::NO_FEDERATION;
use crate::definitions::{export, import, import_mosquitto};
use crate::reply::Reply;
use crate::resources::{
    bindings, cluster, connections, exchanges, global_parameters, health, limits, messages, mqtt, parameters,
    permissions, policies, queues, relays, storage, topic_permissions, users, vhosts,
};
use relay::Kind::{Bridge, Shovel};
use topology::PolicyKind::{Operator, User};

/// A method, a path and a handler. Segments in capitals are parameters.
pub(crate) type Route = (&'static str, &'static str, fn(&Call<'_>) -> Result<Reply>);
pub(crate) type Parameters = Vec<(&'static str, String)>;

/// The first match wins.
const ROUTES: &[Route] = &[
    ("GET", "overview", cluster::overview),
    ("GET", "version", cluster::version),
    ("GET", "cluster-name", cluster::name),
    ("GET", "nodes", cluster::nodes),
    ("GET", "nodes/NAME", cluster::node),
    ("GET", "feature-flags", cluster::feature_flags),
    ("PUT", "feature-flags/NAME/enable", cluster::enable_feature_flag),
    ("GET", "deprecated-features", cluster::deprecated_features),
    ("GET", "deprecated-features/used", cluster::used_deprecated_features),
    ("GET", "whoami", users::whoami),
    ("GET", "users", |call| users::list(call, false)),
    ("GET", "users/without-permissions", |call| users::list(call, true)),
    ("POST", "users/bulk-delete", users::bulk_delete),
    ("GET", "users/USER", users::show),
    ("PUT", "users/USER", users::put),
    ("DELETE", "users/USER", users::delete),
    ("GET", "topic-permissions", topic_permissions::list),
    ("GET", "users/USER/topic-permissions", topic_permissions::list),
    ("GET", "vhosts/VHOST/topic-permissions", topic_permissions::list),
    ("GET", "topic-permissions/VHOST/USER", topic_permissions::list),
    ("PUT", "topic-permissions/VHOST/USER", topic_permissions::put),
    ("DELETE", "topic-permissions/VHOST/USER", topic_permissions::delete),
    ("DELETE", "topic-permissions/VHOST/USER/EXCHANGE", topic_permissions::delete),
    ("GET", "permissions", permissions::list),
    ("GET", "users/USER/permissions", permissions::list),
    ("GET", "vhosts/VHOST/permissions", permissions::list),
    ("GET", "permissions/VHOST/USER", permissions::show),
    ("PUT", "permissions/VHOST/USER", permissions::put),
    ("DELETE", "permissions/VHOST/USER", permissions::delete),
    ("GET", "parameters", parameters::list),
    ("GET", "parameters/COMPONENT", parameters::list),
    ("GET", "parameters/COMPONENT/VHOST", parameters::list),
    ("GET", "parameters/COMPONENT/VHOST/NAME", parameters::show),
    ("PUT", "parameters/COMPONENT/VHOST/NAME", parameters::put),
    ("DELETE", "parameters/COMPONENT/VHOST/NAME", parameters::delete),
    ("GET", "global-parameters", global_parameters::list),
    ("GET", "global-parameters/NAME", global_parameters::show),
    ("PUT", "global-parameters/NAME", global_parameters::put),
    ("DELETE", "global-parameters/NAME", global_parameters::delete),
    ("PUT", "cluster-name", global_parameters::put_cluster_name),
    ("GET", "vhost-limits", limits::of_vhosts),
    ("GET", "vhost-limits/VHOST", limits::of_vhosts),
    ("PUT", "vhost-limits/VHOST/NAME", limits::put_for_vhost),
    ("DELETE", "vhost-limits/VHOST/NAME", limits::delete_for_vhost),
    ("GET", "user-limits", limits::of_users),
    ("GET", "user-limits/USER", limits::of_users),
    ("PUT", "user-limits/USER/NAME", limits::put_for_user),
    ("DELETE", "user-limits/USER/NAME", limits::delete_for_user),
    ("GET", "aliveness-test/VHOST", health::aliveness),
    ("GET", "healthchecks/node", health::in_service),
    ("GET", "healthchecks/node/NAME", health::in_service),
    ("GET", "health/checks/is-in-service", health::in_service),
    ("GET", "health/checks/ready-to-serve-clients", health::in_service),
    ("GET", "health/checks/virtual-hosts", health::in_service),
    ("GET", "health/checks/metadata-store/initialized", health::in_service),
    ("GET", "health/checks/metadata-store/initialized/with-data", health::in_service),
    ("GET", "health/checks/alarms", |call| health::alarms(call, false)),
    ("GET", "health/checks/local-alarms", |call| health::alarms(call, true)),
    ("GET", "health/checks/node-is-quorum-critical", health::quorum_critical),
    ("GET", "health/checks/port-listener/PORT", health::port_listener),
    ("GET", "health/checks/protocol-listener/NAME", health::protocol_listener),
    ("GET", "health/checks/certificate-expiration/COUNT/UNIT", health::certificate_expiration),
    ("GET", "vhosts", vhosts::list),
    ("GET", "vhosts/VHOST", vhosts::show),
    ("PUT", "vhosts/VHOST", vhosts::put),
    ("DELETE", "vhosts/VHOST", vhosts::delete),
    ("GET", "vhosts/VHOST/connections", connections::list),
    ("GET", "vhosts/VHOST/channels", connections::channels),
    ("GET", "exchanges", exchanges::list),
    ("GET", "exchanges/VHOST", exchanges::list),
    ("GET", "exchanges/VHOST/EXCHANGE", exchanges::show),
    ("PUT", "exchanges/VHOST/EXCHANGE", exchanges::put),
    ("DELETE", "exchanges/VHOST/EXCHANGE", exchanges::delete),
    ("POST", "exchanges/VHOST/EXCHANGE/publish", messages::publish),
    ("GET", "exchanges/VHOST/SOURCE/bindings/source", bindings::list),
    ("GET", "exchanges/VHOST/EXCHANGE/bindings/destination", bindings::list),
    ("GET", "queues", |call| queues::list(call, false)),
    ("GET", "queues/detailed", |call| queues::list(call, true)),
    ("GET", "queues/VHOST", |call| queues::list(call, false)),
    ("GET", "queues/VHOST/QUEUE", queues::show),
    ("PUT", "queues/VHOST/QUEUE", queues::put),
    ("DELETE", "queues/VHOST/QUEUE", queues::delete),
    ("GET", "queues/VHOST/QUEUE/bindings", bindings::list),
    ("DELETE", "queues/VHOST/QUEUE/contents", queues::purge),
    ("POST", "queues/VHOST/QUEUE/get", messages::get),
    ("POST", "queues/VHOST/QUEUE/peek", messages::peek),
    ("POST", "queues/VHOST/QUEUE/delayed/peek", messages::peek_delayed),
    ("POST", "exchanges/VHOST/EXCHANGE/delayed/peek", messages::peek_delayed),
    ("POST", "queues/VHOST/QUEUE/redrive", queues::redrive),
    ("GET", "bindings", bindings::list),
    ("GET", "bindings/VHOST", bindings::list),
    ("GET", "bindings/VHOST/e/SOURCE/q/QUEUE", bindings::list),
    ("POST", "bindings/VHOST/e/SOURCE/q/QUEUE", bindings::create),
    ("GET", "bindings/VHOST/e/SOURCE/q/QUEUE/KEY", bindings::show),
    ("DELETE", "bindings/VHOST/e/SOURCE/q/QUEUE/KEY", bindings::delete),
    ("GET", "bindings/VHOST/e/SOURCE/e/EXCHANGE", bindings::list),
    ("POST", "bindings/VHOST/e/SOURCE/e/EXCHANGE", bindings::create),
    ("GET", "bindings/VHOST/e/SOURCE/e/EXCHANGE/KEY", bindings::show),
    ("DELETE", "bindings/VHOST/e/SOURCE/e/EXCHANGE/KEY", bindings::delete),
    ("GET", "policies", |call| policies::list(call, User)),
    ("GET", "policies/VHOST", |call| policies::list(call, User)),
    ("GET", "policies/VHOST/NAME", |call| policies::show(call, User)),
    ("PUT", "policies/VHOST/NAME", |call| policies::put(call, User)),
    ("DELETE", "policies/VHOST/NAME", |call| policies::delete(call, User)),
    ("GET", "operator-policies", |call| policies::list(call, Operator)),
    ("GET", "operator-policies/VHOST", |call| policies::list(call, Operator)),
    ("GET", "operator-policies/VHOST/NAME", |call| policies::show(call, Operator)),
    ("PUT", "operator-policies/VHOST/NAME", |call| policies::put(call, Operator)),
    ("DELETE", "operator-policies/VHOST/NAME", |call| policies::delete(call, Operator)),
    ("GET", "connections", connections::list),
    ("GET", "connections/username/USER", connections::list),
    ("DELETE", "connections/username/USER", connections::close),
    ("GET", "connections/NAME", connections::show),
    ("DELETE", "connections/NAME", connections::close),
    ("GET", "connections/NAME/channels", connections::channels),
    ("GET", "channels", connections::channels),
    ("GET", "channels/NAME", connections::channel),
    ("GET", "consumers", connections::consumers),
    ("GET", "consumers/VHOST", connections::consumers),
    ("GET", "mqtt/sessions", mqtt::sessions),
    ("DELETE", "mqtt/sessions/CLIENT", mqtt::end_session),
    ("GET", "mqtt/retained", mqtt::retained),
    ("DELETE", "mqtt/retained/TOPIC", mqtt::delete_retained),
    ("GET", "mqtt/delayed", mqtt::delayed),
    ("DELETE", "mqtt/delayed", mqtt::cancel_delayed),
    ("POST", "mqtt/import", import_mosquitto),
    ("GET", "mqtt/bridges", |call| relays::list(call, Bridge)),
    ("GET", "mqtt/bridges/NAME", |call| relays::show(call, Bridge)),
    ("PUT", "mqtt/bridges/NAME", relays::put_bridge),
    ("DELETE", "mqtt/bridges/NAME", |call| relays::delete(call, Bridge)),
    ("POST", "mqtt/bridges/NAME/pause", |call| relays::set_paused(call, Bridge, true)),
    ("POST", "mqtt/bridges/NAME/resume", |call| relays::set_paused(call, Bridge, false)),
    ("GET", "shovels", |call| relays::list(call, Shovel)),
    ("GET", "shovels/VHOST", |call| relays::list(call, Shovel)),
    ("GET", "shovels/vhost/VHOST/NAME", |call| relays::show(call, Shovel)),
    ("DELETE", "shovels/vhost/VHOST/NAME", |call| relays::delete(call, Shovel)),
    ("DELETE", "shovels/vhost/VHOST/NAME/restart", |call| relays::restart(call, Shovel)),
    ("POST", "shovels/vhost/VHOST/NAME/pause", |call| relays::set_paused(call, Shovel, true)),
    ("POST", "shovels/vhost/VHOST/NAME/resume", |call| relays::set_paused(call, Shovel, false)),
    ("GET", "storage", storage::list),
    ("DELETE", "storage/BROKER/NAME", storage::remove),
    ("GET", "definitions", export),
    ("POST", "definitions", import),
    ("GET", "definitions/VHOST", export),
    ("POST", "definitions/VHOST", import),
];

/// The routes for a path, with the values of their parameters.
pub(crate) fn matching(segments: &[String]) -> impl Iterator<Item = (&'static Route, Parameters)> {
    ROUTES.iter().filter_map(|route| Some((route, admin::url::match_route(route.1, segments)?)))
}

/// Why a path of RabbitMQ's has no route. Tools would take a 404 to mean that the object has been deleted.
pub(crate) fn unsupported(segments: &[String]) -> Option<&'static str> {
    let subject = match segments {
        [first, _, third] if first == "vhosts" => third,
        _ => segments.first()?,
    };
    Some(match subject.as_str() {
        "federation-links" => NO_FEDERATION,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_manual_lists_every_route() {
        let manual = std::fs::read_to_string("../../docs/reference/management-api.md").unwrap();
        for (method, path, _) in super::ROUTES {
            let is_listed =
                manual.lines().any(|row| row.contains(&format!("`{path}`")) && row.contains(method));
            assert!(is_listed, "{method} {path}");
        }
    }
}
