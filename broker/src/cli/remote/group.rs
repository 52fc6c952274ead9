//! `millrace group`.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::time::SystemTime;

use anyhow::ensure;
use clap::{Args, Subcommand};
use net::protocol::consumer_group_describe::ConsumerGroupDescribeRequest;
use net::protocol::delete_groups::DeleteGroupsRequest;
use net::protocol::describe_groups::{DescribeGroupsRequest, DescribedGroup};
use net::protocol::list_groups::{ListGroupsRequest, ListedGroup};
use net::protocol::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use net::protocol::offset_fetch::OffsetFetchRequest;
use net::protocol::records::consumer_protocol_assignment::ConsumerProtocolAssignment;
use net::protocol::share_group_describe::ShareGroupDescribeRequest;
use net::protocol::{ErrorCode, VersionedData};
use serde_json::{Value, json};

use super::brokers::{Brokers, LATEST, Position, READ_UNCOMMITTED, Target, only, unix_ms};
use super::client::check;
use super::records::judged;
use super::{Remote, Table};

/// What `group` takes.
#[derive(Debug, Args)]
pub struct GroupArgs {
    #[command(flatten)]
    remote: Remote,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// List the groups
    List,
    /// List a group's members, and what each reads
    Describe { group: String },
    /// Say how far groups are behind, in offsets and in seconds; all of them if none is named
    Lag { groups: Vec<String> },
    /// Have a group without members go on somewhere else
    ResetOffsets(ResetArgs),
    /// Delete a group without members, and its offsets
    Delete { group: String },
}

#[derive(Debug, Args)]
struct ResetArgs {
    group: String,
    /// earliest, latest, an offset, an age (2h) or a time (2026-01-31T12:00:00Z)
    #[arg(long)]
    to: Position,
    /// In this topic; else wherever it has offsets
    #[arg(long)]
    topic: Option<String>,
    /// Only in this partition of it
    #[arg(long, requires = "topic")]
    partition: Option<i32>,
    /// Only say what would be done
    #[arg(long)]
    dry_run: bool,
}

impl GroupArgs {
    /// Do it, and print what has come of it.
    ///
    /// # Errors
    /// No broker answers, or it refuses.
    pub fn run(&self) -> anyhow::Result<()> {
        let brokers = &mut Brokers::connect(&self.remote)?;
        self.remote.print(&match &self.verb {
            Verb::List => {
                let rows = listed(brokers)?.into_iter().map(|(id, (at, it))| {
                    vec![json!(id), json!(it.group_state), json!(it.protocol_type), json!(at)]
                });
                Table::list(&["group", "state", "protocol", "coordinator"], rows)
            }
            Verb::Describe { group } => Table::list(
                &["member", "instance", "client", "host", "assignor", "reads"],
                existing(brokers, group)?.into_iter().map(Member::into_row),
            ),
            Verb::Lag { groups } => lag(brokers, groups)?,
            Verb::ResetOffsets(args) => reset(brokers, args)?,
            Verb::Delete { group } => brokers.ask(Target::Coordinator(group), |client| {
                let told = only(
                    client.call(2, &DeleteGroupsRequest { groups_names: [&**group][..].into() })?.results,
                )?;
                check(told.error_code, None).map(|()| Table::list(&["deleted"], [vec![json!(group)]]))
            })?,
        })
    }
}

/// All groups, each with its coordinator.
fn listed(brokers: &mut Brokers<'_>) -> anyhow::Result<BTreeMap<String, (i32, ListedGroup)>> {
    let mut all = BTreeMap::new();
    for broker in brokers.metadata.brokers.clone() {
        let groups = brokers.ask(Target::Broker(broker.node_id), |client| {
            let told = client.call(4, &ListGroupsRequest::default())?;
            check(told.error_code, None).map(|()| told.groups)
        })?;
        all.extend(groups.into_iter().map(|it| (it.group_id.clone(), (broker.node_id, it))));
    }
    Ok(all)
}

/// A member of a group.
struct Member {
    /// Its id, instance, client, host and assignor.
    who: Vec<Value>,
    /// Topics and partitions.
    reads: Vec<(String, i32)>,
}

impl Member {
    fn into_row(mut self) -> Vec<Value> {
        self.who.push(self.reads.iter().map(|(topic, partition)| format!("{topic}-{partition}")).collect());
        self.who
    }
}

type Members = Vec<Member>;

/// The members of a group, asked for in the API of its type; `None` if there is no such group.
fn members(brokers: &mut Brokers<'_>, group: &str) -> anyhow::Result<Option<Members>> {
    let ids = &[group][..];
    let is_there = |code| {
        if code == ErrorCode::GroupIdNotFound.code() { Ok(false) } else { check(code, None).map(|()| true) }
    };

    brokers.ask(Target::Coordinator(group), |client| {
        let classic = only(
            client.call(5, &DescribeGroupsRequest { groups: ids.into(), ..Default::default() })?.groups,
        )?;
        check(classic.error_code, None)?;
        if classic.group_state != "Dead" {
            return Ok(Some(classic_members(&classic)));
        }
        let listed = client.call(4, &ListGroupsRequest::default())?;
        check(listed.error_code, None)?;
        Ok(match listed.groups.iter().find(|it| it.group_id == group).map(|it| &*it.protocol_type) {
            Some("consumer") => {
                let told = only(
                    client
                        .call(
                            0,
                            &ConsumerGroupDescribeRequest { group_ids: ids.into(), ..Default::default() },
                        )?
                        .groups,
                )?;
                let rows = told.members.iter().map(|it| {
                    let reads =
                        it.assignment.topic_partitions.iter().map(|of| (&of.topic_name, &of.partitions));
                    member(
                        [&it.member_id, &it.client_id, &it.client_host, &told.assignor_name],
                        it.instance_id.as_deref(),
                        reads,
                    )
                });
                is_there(told.error_code)?.then(|| rows.collect())
            }
            Some("share") => {
                let told = only(
                    client
                        .call(1, &ShareGroupDescribeRequest { group_ids: ids.into(), ..Default::default() })?
                        .groups,
                )?;
                let rows = told.members.iter().map(|it| {
                    let reads =
                        it.assignment.topic_partitions.iter().map(|of| (&of.topic_name, &of.partitions));
                    member([&it.member_id, &it.client_id, &it.client_host, &told.assignor_name], None, reads)
                });
                is_there(told.error_code)?.then(|| rows.collect())
            }
            _ => None,
        })
    })
}

fn existing(brokers: &mut Brokers<'_>, group: &str) -> anyhow::Result<Members> {
    members(brokers, group)?
        .ok_or_else(|| anyhow::anyhow!("there is no group {group}: `millrace group list` names all"))
}

fn member<'a>(
    [member, client, host, assignor]: [&str; 4],
    instance: Option<&str>,
    topics: impl Iterator<Item = (&'a String, &'a Vec<i32>)>,
) -> Member {
    let reads = topics.flat_map(|(topic, all)| all.iter().map(|partition| (topic.clone(), *partition)));
    Member {
        who: vec![json!(member), json!(instance), json!(client), json!(host), json!(assignor)],
        reads: reads.collect(),
    }
}

fn classic_members(group: &DescribedGroup) -> Members {
    let rows = group.members.iter().map(|it| {
        let assigned = ConsumerProtocolAssignment::decode(&it.member_assignment)
            .ok()
            .filter(|_| group.protocol_type == "consumer");
        let topics = assigned.iter().flat_map(|assigned| &assigned.assigned_partitions);
        member(
            [&it.member_id, &it.client_id, &it.client_host, &group.protocol_data],
            it.group_instance_id.as_deref(),
            topics.map(|of| (&of.topic, &of.partitions)),
        )
    });
    rows.collect()
}

fn committed(brokers: &mut Brokers<'_>, group_id: &str) -> anyhow::Result<BTreeMap<(String, i32), i64>> {
    brokers.ask(Target::Coordinator(group_id), |client| {
        let told = client.call(7, &OffsetFetchRequest { group_id, topics: None, ..Default::default() })?;
        check(told.error_code, None)?;
        let all = told.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|it| ((topic.name.clone(), it.partition_index), it.committed_offset))
        });
        Ok(all.filter(|(_, offset)| *offset >= 0).collect())
    })
}

/// A row for each partition that a group has an offset in or is assigned, with what is known of it.
fn lag(brokers: &mut Brokers<'_>, named: &[String]) -> anyhow::Result<Table> {
    let mut rows = Vec::new();
    for group in if named.is_empty() { listed(brokers)?.into_keys().collect() } else { named.to_vec() } {
        let members = if named.is_empty() {
            members(brokers, &group)?.unwrap_or_default()
        } else {
            existing(brokers, &group)?
        };
        let mut offsets: BTreeMap<_, _> =
            members.into_iter().flat_map(|it| it.reads).map(|key| (key, None)).collect();
        offsets.extend(committed(brokers, &group)?.into_iter().map(|(key, offset)| (key, Some(offset))));
        for ((topic, partition), offset) in offsets {
            let is_led = brokers.is_led(&topic, partition);
            let end = is_led.then(|| brokers.offset_at(&topic, partition, LATEST)).transpose()?;
            let lag = end.zip(offset).map(|(end, offset)| (end - offset).max(0));
            let seconds = offset
                .filter(|_| is_led)
                .map(|offset| age_s(brokers, &topic, partition, offset))
                .transpose()?;
            rows.push(vec![
                json!(group),
                json!(topic),
                json!(partition),
                json!(offset),
                json!(end),
                json!(lag),
                json!(seconds),
            ]);
        }
    }
    Ok(Table::list(&["group", "topic", "partition", "committed", "end", "lag", "seconds"], rows))
}

/// What is read at a time to get past markers.
const PEEK_BYTES: i32 = 4_096;

/// The age of the first batch from an offset on that has anything for a consumer; 0 if there is none.
fn age_s(brokers: &mut Brokers<'_>, topic: &str, partition: i32, offset: i64) -> anyhow::Result<i64> {
    let mut next = brokers.resolve(topic, partition, Position::Offset(offset))?;
    loop {
        let data = brokers.fetch(topic, partition, next, READ_UNCOMMITTED, PEEK_BYTES)?;
        match model::first_timestamp(judged(&data).map(|(batch, _)| batch)) {
            ControlFlow::Break(time) => {
                return Ok(time.map_or(0, |ms| (unix_ms(SystemTime::now()) - ms).max(0) / 1_000));
            }
            ControlFlow::Continue(behind) => next = behind.0,
        }
    }
}

fn reset(brokers: &mut Brokers<'_>, args: &ResetArgs) -> anyhow::Result<Table> {
    let (group_id, mut rows) = (&*args.group, Vec::new());
    ensure!(
        args.dry_run || members(brokers, group_id)?.is_none_or(|all| all.is_empty()),
        "{group_id} has members: stop them first"
    );
    let before = committed(brokers, group_id)?;
    let chosen: Vec<_> = match &args.topic {
        Some(topic) => brokers
            .chosen(topic, args.partition)?
            .into_iter()
            .map(|partition| (topic.clone(), partition))
            .collect(),
        None => before.keys().cloned().collect(),
    };
    ensure!(!chosen.is_empty(), "{group_id} has no offsets: name a --topic");
    let mut offsets = BTreeMap::<&str, Vec<_>>::new();
    for key @ (topic, partition) in &chosen {
        let committed_offset = brokers.resolve(topic, *partition, args.to)?;
        rows.push(vec![json!(topic), json!(partition), json!(before.get(key)), json!(committed_offset)]);
        offsets.entry(topic).or_default().push(OffsetCommitRequestPartition {
            partition_index: *partition,
            committed_offset,
            ..Default::default()
        });
    }
    let topics: Vec<_> = offsets
        .iter()
        .map(|(name, partitions)| OffsetCommitRequestTopic {
            name,
            partitions: partitions[..].into(),
            ..Default::default()
        })
        .collect();
    if !args.dry_run {
        brokers.ask(Target::Coordinator(group_id), |client| {
            let told = client.call(
                8,
                &OffsetCommitRequest { group_id, topics: topics[..].into(), ..Default::default() },
            )?;
            told.topics
                .iter()
                .flat_map(|topic| &topic.partitions)
                .try_for_each(|it| check(it.error_code, None))
        })?;
    }
    Ok(Table::list(&["topic", "partition", "before", "after"], rows))
}
