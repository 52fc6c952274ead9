//! Merges the audit logs of all nodes, newest first. A cursor holds a place in each file, so new events do not shift the pages.

use std::collections::BTreeMap;

use ::security::acl::{Action, parse_user};
use serde_json::{Value, json};

use super::audit_search::{EVENTS_MAX, Event, Place, text};
use super::{AuditMatches, AuditSearch, Denial, Question, SUBJECT};
use crate::{Call, Error, Reply, Result};

/// Sorts after every time, for a line without one.
const NO_TIME: &str = "~";

pub(super) fn list(call: &Call<'_>) -> Result<Reply> {
    let limit = call.parse("limit")?.unwrap_or(50_usize).clamp(1, EVENTS_MAX);
    let cursor = call
        .optional("before")
        .map(|it| parse_cursor(it).ok_or_else(|| Error::bad_request("before: expected the value of next")));
    let before = cursor.transpose()?.unwrap_or_default();
    let question = Question::Audit(AuditSearch {
        principal: call.optional("user").map(|user| parse_user(user).to_string()),
        events: call
            .optional("event")
            .iter()
            .flat_map(|it| it.split(','))
            .take(32)
            .map(str::to_owned)
            .collect(),
        text: call.optional("q").unwrap_or_default().to_lowercase(),
        limit,
        before: before.clone(),
    });
    question.authorize(call)?;
    let answers = match call.parse("node")? {
        Some(node) => [(node, call.ask(node, SUBJECT, &question))].into(),
        None => call.ask_all::<Option<AuditMatches>>(SUBJECT, &question)?,
    };
    let (mut logs, mut disabled, mut unavailable) = (BTreeMap::new(), Vec::new(), Vec::new());
    for (node, answer) in answers {
        match answer {
            Ok(Some(matches)) => drop(logs.insert(node, matches)),
            Ok(None) => disabled.push(node),
            Err(error) => unavailable.push(json!({"node": node, "reason": error.to_string()})),
        }
    }
    let items = Vec::from_iter(std::iter::from_fn(|| take_newest(&mut logs)).take(limit).map(row));
    let places = logs.iter().map(|(node, log)| (*node, log.events.front().map_or(log.next, |it| it.0)));
    let next = places.clone().any(|(_, (_, offset))| offset > 0).then(|| {
        // A node that has not responded keeps its place.
        let all = BTreeMap::from_iter(before.into_iter().chain(places));
        Vec::from_iter(all.iter().map(|(node, (file, offset))| format!("{node}.{file}.{offset}"))).join("_")
    });
    Reply::json(&json!({
        "items": items,
        "next": next,
        "nodes": Vec::from_iter(logs.keys()),
        "disabled": disabled,
        "unavailable": unavailable,
    }))
}

fn parse_cursor(cursor: &str) -> Option<Vec<(i32, Place)>> {
    let places = cursor.split('_').map(|place| {
        let (node, rest) = place.split_once('.')?;
        let (file, offset) = rest.split_once('.')?;
        Some((node.parse().ok()?, (file.parse().ok()?, offset.parse().ok()?)))
    });
    places.collect()
}

/// The newest event, unless a node may have a newer one in the part that it has not read yet.
fn take_newest(logs: &mut BTreeMap<i32, AuditMatches>) -> Option<(i32, Place, Event)> {
    let heads = logs.iter().filter_map(|(node, log)| match log.events.front() {
        Some((_, event)) => Some((text(event, "time").unwrap_or(NO_TIME), true, *node)),
        None => (log.next.1 > 0).then(|| (log.horizon.as_deref().unwrap_or(NO_TIME), false, *node)),
    });
    let (.., node) = heads.max()?;
    logs.get_mut(&node)?.events.pop_front().map(|(place, event)| (node, place, event))
}

fn row((node, (_, offset), mut details): (i32, Place, Event)) -> Value {
    let explain = denial(&details);
    let [time, event, principal, address] =
        ["time", "event", "principal", "address"].map(|field| details.remove(field));
    json!({
        "id": format!("{node}.{offset}"),
        "node": node,
        "time": time,
        "event": event,
        "principal": principal,
        "address": address,
        "details": details,
        "explain": explain,
    })
}

fn denial(event: &Event) -> Option<Denial> {
    Some(Denial::new(Action {
        principal: &parse_user(text(event, "principal")?),
        address: text(event, "address")?.parse().ok()?,
        operation: text(event, "operation")?.parse().ok()?,
        resource_type: text(event, "resource_type")?.parse().ok()?,
        name: text(event, "resource")?,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(times: &[&str], horizon: &str, unread_bytes: u64) -> AuditMatches {
        let events = times.iter().map(|time| ((1, 1), Event::from_iter([("time".to_owned(), json!(time))])));
        AuditMatches { events: events.collect(), next: (1, unread_bytes), horizon: Some(horizon.to_owned()) }
    }

    #[test]
    fn a_page_ends_where_a_node_has_stopped_reading() {
        for (unread_bytes, expected) in [(0, &[1, 2, 1, 1][..]), (100, &[1, 2, 1])] {
            let mut logs = [(1, log(&["9", "5", "2"], "2", 0)), (2, log(&["7"], "5", unread_bytes))].into();
            assert_eq!(
                Vec::from_iter(std::iter::from_fn(|| take_newest(&mut logs)).map(|it| it.0)),
                expected
            );
        }
    }
}
