//! The list of groups.

use std::collections::BTreeMap;
use std::sync::Arc;

use client::groups::{self, Kind};
use serde_json::json;

use super::{MAX_AGE, may_describe};
use crate::statistics::group_lags;
use crate::{Call, Reply, Result};

/// The groups that a user may list.
#[derive(Default)]
pub(super) struct Directory {
    pub(super) groups: BTreeMap<String, Listed>,
    /// Brokers whose groups are missing.
    unavailable: Vec<i32>,
}

pub(super) struct Listed {
    pub(super) kind: Kind,
    pub(super) state: String,
    pub(super) coordinator: i32,
    protocol: String,
}

impl Listed {
    pub(super) fn is_empty(&self) -> bool {
        self.state == "Empty"
    }
}

pub(super) fn directory(call: &Call<'_>) -> Result<Arc<Directory>> {
    call.cached("groups", MAX_AGE, || {
        let (brokers, mut all) = (call.brokers_for(&[])?, Directory::default());
        let ids = brokers.metadata.brokers.iter().map(|it| it.node_id).collect();
        for (coordinator, response) in brokers.survey(&ids, |_, client| groups::list(client)) {
            all.unavailable.extend(response.is_err().then_some(coordinator));
            all.groups.extend(response.into_iter().flatten().map(|it| {
                let kind = Kind::of(&it);
                (it.group_id, Listed { kind, state: it.group_state, coordinator, protocol: it.protocol_type })
            }));
        }
        Ok(all)
    })
}

struct Row<'a> {
    name: &'a str,
    group: &'a Listed,
    lag: Option<u64>,
    seconds: Option<f64>,
}

pub(super) fn list(call: &Call<'_>) -> Result<Reply> {
    let (listing, directory, lags) =
        (call.listing()?, directory(call)?, group_lags(call).unwrap_or_default());
    let is_chosen = |name, value: &str| call.optional(name).is_none_or(|it| it.eq_ignore_ascii_case(value));
    let chosen = directory.groups.iter().filter(|(name, it)| {
        listing.matches(name) && is_chosen("kind", it.kind.name()) && is_chosen("state", &it.state)
    });
    let mut rows = Vec::from_iter(chosen.map(|(name, group)| {
        let (lag, seconds) = lags.get(name).map(|it| (it.offsets, it.seconds)).unzip();
        Row { name, group, lag, seconds }
    }));
    listing.sort_by(
        &mut rows,
        &[
            ("name", |a, b| a.name.cmp(b.name)),
            ("kind", |a, b| a.group.kind.cmp(&b.group.kind)),
            ("state", |a, b| a.group.state.cmp(&b.group.state)),
            ("lag", |a, b| a.lag.cmp(&b.lag)),
            ("seconds", |a, b| a.seconds.unwrap_or(-1.0).total_cmp(&b.seconds.unwrap_or(-1.0))),
        ],
    )?;
    let page = listing.page(rows);
    let members = member_counts(call, &page.items)?;
    let mut reply = json!(page.map(|Row { name, group, lag, seconds }| json!({
        "name": name,
        "kind": group.kind.name(),
        "state": group.state,
        "protocol": group.protocol,
        "coordinator": group.coordinator,
        "members": members.get(name).copied().or(group.is_empty().then_some(0)),
        "lag": lag,
        "seconds": seconds,
    })));
    reply["unavailable"] = json!(directory.unavailable);
    Reply::json(&reply)
}

fn member_counts(call: &Call<'_>, rows: &[Row<'_>]) -> Result<BTreeMap<String, usize>> {
    let mut asked = BTreeMap::<i32, BTreeMap<Kind, Vec<&str>>>::new();
    for row in rows.iter().filter(|it| !it.group.is_empty() && may_describe(call, it.name)) {
        asked.entry(row.group.coordinator).or_default().entry(row.group.kind).or_default().push(row.name);
    }
    let responses = call.brokers_for(&[])?.survey(&asked.keys().copied().collect(), |id, client| {
        let mut counts = Vec::new();
        for (kind, names) in &asked[&id] {
            let described = groups::describe_many(client, *kind, names)?.into_iter();
            counts.extend(described.filter_map(|(name, found)| Some((name, found.ok()?.members.len()))));
        }
        Ok(counts)
    });
    Ok(responses.into_values().flatten().flatten().collect())
}
