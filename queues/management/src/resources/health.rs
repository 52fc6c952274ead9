//! Health checks. Like every request, each also fails with status 503 if the broker's routing table is not current.

use admin::http::StatusCode;
use serde_json::{Value as Json, json};

use super::cluster::{node_name, selected_node};
use crate::call::Call;
use crate::json::merge;
use crate::reply::{Reply, with_status};
use crate::{Error, Result};

fn verdict(is_healthy: bool, failure: Json) -> Reply {
    match is_healthy {
        true => with_status(StatusCode::OK, &json!({"status": "ok"})),
        false => with_status(StatusCode::SERVICE_UNAVAILABLE, &merge(json!({"status": "failed"}), failure)),
    }
}

pub(crate) fn in_service(call: &Call<'_>) -> Result<Reply> {
    let node = selected_node(call, call.parameter("NAME"))?;
    Ok(verdict(node.is_running && !node.is_leaving, json!({"reason": "the broker is down or stopping"})))
}

pub(crate) fn aliveness(call: &Call<'_>) -> Result<Reply> {
    call.vhost()?;
    in_service(call)
}

pub(crate) fn alarms(call: &Call<'_>, only_local: bool) -> Result<Reply> {
    let nodes =
        call.session.nodes(only_local)?.into_iter().filter(|node| node.is_disk_full || node.is_blocked);
    let alarms: Vec<_> = nodes.map(|node| json!({"node": node_name(node.id), "resource": if node.is_disk_full { "disk" } else { "queues" }})).collect();
    let reason = "publishers are blocked by a full disk, the memory limit or too few in-sync replicas";
    Ok(verdict(alarms.is_empty(), json!({"reason": reason, "alarms": alarms})))
}

pub(crate) fn quorum_critical(call: &Call<'_>) -> Result<Reply> {
    let reason = "stopping this broker would leave queues with too few in-sync replicas";
    Ok(verdict(!selected_node(call, None)?.is_quorum_critical, json!({"reason": reason, "queues": []})))
}

pub(crate) fn port_listener(call: &Call<'_>) -> Result<Reply> {
    let port: u16 = call.name("PORT").parse().map_err(|_| Error::bad_request("invalid port"))?;
    let ports: Vec<_> = selected_node(call, None)?.listeners.into_iter().map(|(_, _, port)| port).collect();
    Ok(verdict(
        ports.contains(&port),
        json!({"reason": "No active listener", "missing": port, "ports": ports}),
    ))
}

pub(crate) fn protocol_listener(call: &Call<'_>) -> Result<Reply> {
    let protocols: Vec<_> =
        selected_node(call, None)?.listeners.into_iter().map(|(protocol, ..)| protocol).collect();
    let wanted = call.name("NAME").to_lowercase();
    let names = wanted.split(',').map(|name| match name {
        "amqp091" | "amqp0-9-1" => "amqp",
        "amqps" | "amqp+tls" | "amqp+ssl" => "amqp/ssl",
        other => other,
    });
    let missing: Vec<_> = names.filter(|name| protocols.iter().all(|protocol| protocol != name)).collect();
    Ok(verdict(
        missing.is_empty(),
        json!({"reason": "No active listener", "missing": missing, "protocols": protocols}),
    ))
}

pub(crate) fn certificate_expiration(call: &Call<'_>) -> Result<Reply> {
    let count: u32 =
        call.name("COUNT").parse().map_err(|_| Error::bad_request("the time must be a whole number"))?;
    let days = match &*call.name("UNIT") {
        "days" => 1,
        "weeks" => 7,
        "months" => 30,
        "years" => 365,
        _ => return Err(Error::bad_request("the unit must be days, weeks, months or years")),
    };
    let (node, mut listeners) = (node_name(call.context().node), call.session.certificate_lifetimes()?);
    listeners.retain(|_, seconds| *seconds < i64::from(count) * days * 86_400);
    let expired: Json = listeners.keys().map(|name| json!({"node": node, "protocol": name})).collect();
    Ok(verdict(listeners.is_empty(), json!({"reason": "Certificates expiring", "expired": expired})))
}
