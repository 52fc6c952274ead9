//! One group: its summary, members and partitions.

use std::collections::BTreeMap;
use std::sync::Arc;

use ::security::acl::{Operation, ResourceType};
use client::brokers::LATEST;
use client::groups::{self, Description, Kind, Member};
use client::rebalances::last_rebalance;
use client::share_groups;
use net::protocol::ErrorCode;
use net::protocol::find_coordinator::FindCoordinatorRequest;
use serde_json::{Value, json};

use super::list::directory;
use super::{MAX_AGE, ages, brokers_of, name};
use crate::statistics::group_lags;
use crate::{Call, Reply, Result};

/// The longest list within a summary or a row.
const NAMES_MAX: usize = 1_000;

/// What a user may know of a group.
pub(super) struct Snapshot {
    pub(super) description: Description,
    /// The coordinator refuses to describe members that read topics which the user may not describe.
    are_members_hidden: bool,
    pub(super) partitions: BTreeMap<(String, i32), Partition>,
}

/// A partition that a group is assigned or has an offset in.
#[derive(Default)]
pub(super) struct Partition {
    /// For a share group, its start offset.
    pub(super) committed: Option<i64>,
    pub(super) lag: Option<i64>,
    end: Option<i64>,
    /// Indexes of the members that read it.
    readers: Vec<usize>,
}

impl Snapshot {
    pub(super) fn read(call: &Call<'_>, name: &str) -> Result<Self> {
        let (brokers, unknown) =
            (&mut call.brokers_for(&[])?, || client::Error::UnknownGroup(name.to_owned()));
        call.require(Operation::Describe, ResourceType::Group, name)?;
        let (mut description, are_members_hidden) = match groups::describe(brokers, name) {
            Err(error) if error.is(ErrorCode::TopicAuthorizationFailed) => {
                let (directory, mut bare) = (directory(call)?, Description::default());
                let listed = directory.groups.get(name).ok_or(error)?;
                (bare.kind, bare.state) = (listed.kind, listed.state.clone());
                (bare, true)
            }
            found => (found?.ok_or_else(unknown)?, false),
        };
        let mut partitions = BTreeMap::<_, Partition>::new();
        for (at, member) in description.members.iter_mut().enumerate() {
            // The coordinator passes on a classic assignment without looking at its topics.
            member.reads.retain(|it| call.may(Operation::Describe, ResourceType::Topic, &it.0));
            member.reads.iter().for_each(|key| partitions.entry(key.clone()).or_default().readers.push(at));
        }
        let is_shared = description.kind == Kind::Share;
        for (key, offset) in groups::committed(brokers, name)? {
            partitions.entry(key).or_default().committed = (!is_shared).then_some(offset);
        }
        if is_shared {
            for (key, (start, lag)) in share_groups::progress(brokers, name).unwrap_or_default() {
                let partition = partitions.entry(key).or_default();
                (partition.committed, partition.lag) = (Some(start), Some(lag));
            }
        }
        let brokers = &brokers_of(call, partitions.keys())?;
        // An assignment can outlive its topic, and the source topics of a streams task can differ in size.
        partitions.retain(|key, _| brokers.chosen(&key.0, Some(key.1)).is_ok());
        let ends = groups::offsets_at(brokers, partitions.keys(), LATEST);
        for (key, it) in &mut partitions {
            it.end = ends.get(key).copied();
            it.lag = it.lag.or(it.end.zip(it.committed).map(|(end, committed)| (end - committed).max(0)));
        }
        Ok(Self { description, are_members_hidden, partitions })
    }

    fn cached(call: &Call<'_>) -> Result<Arc<Self>> {
        let name = name(call)?;
        call.cached(&format!("group/{name}"), MAX_AGE, || Self::read(call, name))
    }

    pub(super) fn has_members(&self) -> bool {
        self.description.state != "Empty"
    }

    fn lag_in<'a>(&self, partitions: impl IntoIterator<Item = &'a (String, i32)>) -> Option<i64> {
        partitions.into_iter().filter_map(|key| self.partitions.get(key)?.lag).reduce(i64::saturating_add)
    }
}

pub(super) fn show(call: &Call<'_>) -> Result<Reply> {
    let (name, group, brokers) = (name(call)?, Snapshot::cached(call)?, &mut call.brokers_for(&[])?);
    let Description { kind, state, assignor, epoch, members, subtopologies, .. } = &group.description;
    let coordinator =
        brokers.any.call(3, &FindCoordinatorRequest { key: name, ..Default::default() })?.node_id;
    let rebalance = last_rebalance(brokers, name).ok().flatten().map(|it| {
        // A client's own text can name topics that the user may not describe.
        let detail = it.detail.filter(|_| crate::security::is_administrator(call));
        json!({"time_ms": it.time_ms, "cause": it.cause, "reason": it.reason, "member": it.member, "detail": detail})
    });
    let is_visible = |topic: &String| call.may(Operation::Describe, ResourceType::Topic, topic);
    let dead_letters =
        match *kind == Kind::Share && call.may(Operation::DescribeConfigs, ResourceType::Group, name) {
            true => share_groups::dead_letter_topic(&mut brokers.any, name).ok().flatten().filter(is_visible),
            false => None,
        };
    let subtopologies = subtopologies.iter().take(NAMES_MAX).map(|it| {
        let [sources, sinks, changelogs] = [&it.sources, &it.sinks, &it.changelogs]
            .map(|all| Vec::from_iter(all.iter().filter(|it| is_visible(it))));
        json!({"id": it.id, "sources": sources, "sinks": sinks, "changelogs": changelogs})
    });
    let mut topics = Vec::from_iter(group.partitions.keys().map(|it| &it.0));
    topics.dedup();
    topics.truncate(NAMES_MAX);
    let lag = group.lag_in(group.partitions.keys());
    let seconds = if lag == Some(0) {
        Some(0.0)
    } else {
        group_lags(call).ok().and_then(|all| Some(all.get(name)?.seconds))
    };
    Reply::json(&json!({
        "name": name,
        "kind": kind.name(),
        "state": state,
        "coordinator": (coordinator >= 0).then_some(coordinator),
        "assignor": (!assignor.is_empty()).then_some(assignor),
        "epoch": epoch,
        "members": (!group.are_members_hidden).then_some(members.len()),
        "classic_members": members.iter().filter(|it| it.protocol == Kind::Classic).count(),
        "topics": topics,
        "partitions": group.partitions.len(),
        "unavailable_partitions": group.partitions.values().filter(|it| it.end.is_none()).count(),
        "lag": lag,
        "seconds": seconds,
        "last_rebalance": rebalance,
        "dead_letter_topic": dead_letters,
        "subtopologies": Vec::from_iter(subtopologies),
    }))
}

pub(super) fn members(call: &Call<'_>) -> Result<Reply> {
    let (listing, group) = (call.listing()?, Snapshot::cached(call)?);
    let is_chosen = |it: &&Member| {
        [&it.id, &it.client, &it.host].into_iter().chain(&it.instance).any(|text| listing.matches(text))
    };
    let mut rows = Vec::from_iter(
        group.description.members.iter().filter(is_chosen).map(|it| (it, group.lag_in(&it.reads))),
    );
    listing.sort_by(
        &mut rows,
        &[
            ("client", |a, b| (&a.0.client, &a.0.id).cmp(&(&b.0.client, &b.0.id))),
            ("host", |a, b| a.0.host.cmp(&b.0.host)),
            ("lag", |a, b| a.1.cmp(&b.1)),
        ],
    )?;
    Reply::json(&listing.page(rows).map(|(member, lag)| member_row(member, lag)))
}

fn member_row(member: &Member, lag: Option<i64>) -> Value {
    let topics = member.reads[..member.reads.len().min(NAMES_MAX)].chunk_by(|a, b| a.0 == b.0);
    let assignment =
        topics.map(|all| json!({"topic": all[0].0, "partitions": Vec::from_iter(all.iter().map(|it| it.1))}));
    let [active, standby, warmup] = member.tasks.each_ref().map(|all| &all[..all.len().min(NAMES_MAX)]);
    json!({
        "id": member.id,
        "instance": member.instance,
        "client": member.client,
        "host": member.host.trim_start_matches('/'),
        "protocol": member.protocol.name(),
        "partitions": member.reads.len(),
        "assignment": Vec::from_iter(assignment),
        "reconciling": member.is_reconciling,
        "tasks": {"active": active, "standby": standby, "warmup": warmup},
        "lag": lag,
    })
}

pub(super) fn partitions(call: &Call<'_>) -> Result<Reply> {
    let (listing, group) = (call.listing()?, Snapshot::cached(call)?);
    let mut rows = Vec::from_iter(group.partitions.iter().filter(|it| listing.matches(&it.0.0)));
    listing.sort_by(&mut rows, &[("topic", |a, b| a.0.cmp(b.0)), ("lag", |a, b| a.1.lag.cmp(&b.1.lag))])?;
    let page = listing.page(rows);
    let lagging = page.items.iter().filter(|it| it.1.lag > Some(0));
    let seconds = ages::seconds(
        call,
        &lagging.filter_map(|(key, it)| Some(((*key).clone(), it.committed?))).collect(),
    )?;
    Reply::json(&page.map(|(key, it)| {
        let reader = it.readers.first().map(|at| &group.description.members[*at]);
        json!({
            "topic": key.0,
            "partition": key.1,
            "committed": it.committed,
            "end": it.end,
            "lag": it.lag,
            "seconds": seconds.get(key).copied().or(it.lag.filter(|lag| *lag == 0)),
            "readers": it.readers.len(),
            "member": reader.map(|it| &it.id),
            "client": reader.map(|it| &it.client),
        })
    }))
}
