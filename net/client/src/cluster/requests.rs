//! The requests that move partitions, elect leaders and take brokers out of service. The controller completes each without the client.

use std::collections::{BTreeMap, BTreeSet};

use net::protocol::ErrorCode;
use net::protocol::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use net::protocol::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};
use net::protocol::elect_leaders::{ElectLeadersRequest, TopicPartitions};
use net::protocol::list_partition_reassignments::{
    ListPartitionReassignmentsRequest, OngoingPartitionReassignment,
};
use net::protocol::unregister_broker::UnregisterBrokerRequest;

use super::plan::{self, Assignment, Key, LeaderRacks};
use super::{BROKER, DRAINING, Seen, TOPIC, with_context};
use crate::{Client, Result, check};

/// The settings of all brokers that limit replication traffic.
pub const THROTTLED_RATES: [&str; 2] =
    ["leader.replication.throttled.rate", "follower.replication.throttled.rate"];
const THROTTLED_REPLICAS: [&str; 2] =
    ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];
/// How long the controller may take.
const TIMEOUT_MS: i32 = 25_000;
/// Partitions that one request names.
const AT_ONCE: usize = 500;

/// Ask the controller to move partitions to these replicas.
pub fn start_moves(client: &mut Client, targets: &Assignment) -> Result<()> {
    for some in
        Vec::from_iter(targets).chunk_by(|a, b| a.0.0 == b.0.0).flat_map(|topic| topic.chunks(AT_ONCE))
    {
        let partitions = some.iter().map(|((_, index), to)| ReassignablePartition {
            partition_index: *index,
            replicas: Some(to[..].into()),
        });
        let (name, partitions) = (&some[0].0.0, Vec::from_iter(partitions));
        let topics = [ReassignableTopic { name, partitions: partitions[..].into() }];
        let response = client.change(
            0,
            &AlterPartitionReassignmentsRequest {
                timeout_ms: TIMEOUT_MS,
                topics: topics[..].into(),
                ..Default::default()
            },
        )?;
        check(response.error_code, response.error_message.as_deref())?;
        for it in response.responses.iter().flat_map(|topic| &topic.partitions) {
            check(it.error_code, it.error_message.as_deref()).map_err(|error| {
                with_context(&format!("cannot move {name}-{}", it.partition_index), error)
            })?;
        }
    }
    Ok(())
}

/// Throttle the replicas of topics that are out of sync, or do so no more.
pub fn throttle(client: &mut Client, topics: &BTreeSet<&str>, rate: Option<u64>) -> Result<()> {
    set_throttled_rate(client, rate)?;
    topics.iter().try_for_each(|topic| set_throttled(client, topic, rate.is_some()))
}

/// Set or remove the rate that all throttled replicas of a broker share.
pub fn set_throttled_rate(client: &mut Client, rate: Option<u64>) -> Result<()> {
    let rate = rate.map(|rate| rate.to_string());
    client.alter_configs(BROKER, "", &THROTTLED_RATES.map(|key| (key, rate.as_deref())))
}

/// Set whether that rate applies to a topic. A topic that was deleted meanwhile is skipped.
pub fn set_throttled(client: &mut Client, topic: &str, is_throttled: bool) -> Result<()> {
    match client.alter_configs(
        TOPIC,
        topic,
        &THROTTLED_REPLICAS.map(|key| (key, is_throttled.then_some("*"))),
    ) {
        Err(error) if error.is(ErrorCode::UnknownTopicOrPartition) => Ok(()),
        outcome => outcome,
    }
}

/// Throttle the moves in progress, or with `None` remove all that [`throttle`] has set.
pub fn throttle_moves(client: &mut Client, seen: &Seen, rate: Option<u64>) -> Result<()> {
    let topics: BTreeSet<String> = match rate {
        Some(_) => moving(client)?.into_keys().map(|(topic, _)| topic).collect(),
        None => {
            let all = seen.topics.iter().filter_map(|topic| topic.name.as_deref());
            topics_that_set(client, all, &THROTTLED_REPLICAS, |value| value == "*")?.into_keys().collect()
        }
    };
    throttle(client, &topics.iter().map(String::as_str).collect(), rate)
}

/// The topics in which one of `keys` has a matching value, each with that value.
fn topics_that_set<'a>(
    client: &mut Client,
    topics: impl IntoIterator<Item = &'a str>,
    keys: &'a [&'a str],
    matches: fn(&str) -> bool,
) -> Result<BTreeMap<String, String>> {
    let resources = Vec::from_iter(topics.into_iter().map(|resource_name| DescribeConfigsResource {
        resource_type: TOPIC,
        resource_name,
        configuration_keys: Some(keys.into()),
    }));
    let mut found = BTreeMap::new();
    for some in resources.chunks(AT_ONCE) {
        let request = DescribeConfigsRequest { resources: some.into(), ..Default::default() };
        for topic in client.call(4, &request)?.results {
            let value = topic.configs.into_iter().filter_map(|it| it.value).find(|it| matches(it));
            found.extend(value.map(|it| (topic.resource_name, it.trim().to_owned())));
        }
    }
    Ok(found)
}

/// Moves in progress, by partition.
pub type Moves = BTreeMap<Key, OngoingPartitionReassignment>;
type Moving = (Key, OngoingPartitionReassignment);

/// The moves in progress.
pub fn moving(client: &mut Client) -> Result<Moves> {
    let response =
        client.call(0, &ListPartitionReassignmentsRequest { timeout_ms: TIMEOUT_MS, topics: None })?;
    check(response.error_code, response.error_message.as_deref())?;
    let topics = response.topics.into_iter();
    Ok(topics
        .flat_map(|topic| {
            topic.partitions.into_iter().map(move |it| ((topic.name.clone(), it.partition_index), it))
        })
        .collect())
}

/// Where partitions are when those that move have arrived.
pub fn targets(mut all: Assignment, moving: impl IntoIterator<Item = Moving>) -> Assignment {
    for (key, it) in moving {
        all.entry(key).and_modify(|replicas| *replicas = without(it.replicas, &it.removing_replicas));
    }
    all
}

/// Where moving partitions were before. A move to there cancels the move in progress.
pub fn origins(moving: impl IntoIterator<Item = Moving>) -> Assignment {
    moving.into_iter().map(|(key, it)| (key, without(it.replicas, &it.adding_replicas))).collect()
}

fn without(mut replicas: Vec<i32>, others: &[i32]) -> Vec<i32> {
    replicas.retain(|replica| !others.contains(replica));
    replicas
}

/// Request elections for partitions that are sorted by topic; return each one's error code.
pub fn request_elections(
    client: &mut Client,
    partitions: impl IntoIterator<Item = Key>,
    is_unclean: bool,
) -> Result<Vec<(Key, i16)>> {
    let mut outcomes = Vec::new();
    for some in Vec::from_iter(partitions).chunk_by(|a, b| a.0 == b.0).flat_map(|topic| topic.chunks(AT_ONCE))
    {
        let (topic, indexes) = (&some[0].0, Vec::from_iter(some.iter().map(|(_, index)| *index)));
        let topics = [TopicPartitions { topic, partitions: indexes[..].into() }];
        let request = ElectLeadersRequest {
            election_type: is_unclean.into(),
            topic_partitions: Some(topics[..].into()),
            timeout_ms: TIMEOUT_MS,
        };
        let response = client.change(2, &request)?;
        check(response.error_code, None)?;
        let results = response.replica_election_results.iter().flat_map(|topic| &topic.partition_result);
        outcomes.extend(results.map(|it| ((topic.clone(), it.partition_id), it.error_code)));
    }
    Ok(outcomes)
}

/// A broker's partitions, and where those that have a leader are to go.
pub fn plan_decommission(seen: &Seen, moving: Moves, id: i32) -> Result<(Assignment, Assignment)> {
    decommission(seen, moving, id, |_| Ok(LeaderRacks::new()))
}

/// As [`plan_decommission`], but a partition keeps a replica in its topic's leader rack if it can.
pub fn plan_decommission_with_leader_racks(
    client: &mut Client,
    seen: &Seen,
    moving: Moves,
    id: i32,
) -> Result<(Assignment, Assignment)> {
    decommission(seen, moving, id, |led| with_leader_rack(client, led))
}

fn decommission(
    seen: &Seen,
    moving: Moves,
    id: i32,
    leader_racks: impl FnOnce(&Assignment) -> Result<LeaderRacks>,
) -> Result<(Assignment, Assignment)> {
    let mut before = seen.assignment(None, None)?;
    let led = targets(seen.only_led(before.clone()), moving);
    let preferred = leader_racks(&led)?;
    let after = plan::drain_with_leader_racks(led, &seen.racks(), &preferred, id)?;
    before.retain(|key, replicas| after.contains_key(key) || replicas.contains(&id));
    Ok((before, after))
}

/// Start or end a broker's maintenance.
pub fn set_draining(client: &mut Client, id: i32, is_draining: bool) -> Result<()> {
    let changed = client.alter_configs(BROKER, &id.to_string(), &[(DRAINING, is_draining.then_some("true"))]);
    changed.map_err(|error| with_context(&format!("cannot change the draining state of broker {id}"), error))
}

/// Let a broker take replicas again, and give it back the partitions that prefer it.
pub fn undrain(client: &mut Client, seen: &Seen, id: i32) -> Result<()> {
    set_draining(client, id, false)?;
    let mut preferred = seen.assignment(None, None)?;
    preferred.retain(|_, replicas| replicas.first() == Some(&id));
    // Replicas that are still catching up take over at the controller's next leader rebalance.
    request_elections(client, preferred.into_keys(), false).map(drop)
}

/// Remove a stopped broker from the cluster.
pub fn unregister(client: &mut Client, broker_id: i32) -> Result<()> {
    let response = client.change(0, &UnregisterBrokerRequest { broker_id })?;
    check(response.error_code, response.error_message.as_deref())
}

/// The topics of `partitions` that set `millrace.leader.rack`, as far as the client may see their settings. The controller orders
/// their replicas, and would undo a plan that spreads their leaders.
///
/// # Errors
/// The connection ends.
pub fn with_leader_rack(client: &mut Client, partitions: &Assignment) -> Result<LeaderRacks> {
    let topics = BTreeSet::from_iter(partitions.keys().map(|(topic, _)| topic.as_str()));
    topics_that_set(client, topics, &["millrace.leader.rack"], |rack| !rack.trim().is_empty())
}

/// Spread `partitions` evenly over the brokers. Returns the plan, and a warning if it skips topics.
///
/// # Errors
/// The connection ends.
pub fn plan_balance(
    client: &mut Client,
    seen: &Seen,
    partitions: &Assignment,
    moving: Moves,
) -> Result<(Assignment, Option<String>)> {
    let pinned = with_leader_rack(client, partitions)?;
    let mut movable = targets(seen.only_led(partitions.clone()), moving);
    movable.retain(|(topic, _), _| !pinned.contains_key(topic));
    let warning = pinned.keys().next().map(|first| {
        format!("skipping {} topic(s) with millrace.leader.rack, including {first}", pinned.len())
    });
    Ok((plan::balance(movable, &seen.racks()), warning))
}
