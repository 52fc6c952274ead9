//! Partition counts, timers and limits. tests/conformance/kafka/streams-groups compares the rest of the protocol with Kafka.

use model::ErrorCode;
use net::protocol::records::streams_group_topology::CopartitionGroup;

use super::{Broker, join, topology};
use crate::layout::Layout;
use crate::response::Status;
use crate::{Cause, Heartbeat, Reply};

/// The counts of the internal topics in the order of their names. The inputs of the last subtopology may be `joined`.
fn counts(text: &str, joined: bool) -> Result<Vec<i32>, Status> {
    let mut topology = topology(text);
    let last = topology.value.subtopologies.last_mut().unwrap();
    last.copartition_groups.extend(joined.then(|| CopartitionGroup {
        source_topics: (0..).take(last.source_topics.len()).collect(),
        repartition_source_topics: (0..).take(last.repartition_source_topics.len()).collect(),
        ..CopartitionGroup::default()
    }));
    let layout = Broker::new(&[("two", 2), ("five", 5)]).step(|_, context| Layout::new(&topology, context));
    match layout.problem {
        None | Some((Status::MissingInternalTopics, _)) => Ok(layout.internal.into_values().collect()),
        Some((status, _)) => Err(status),
    }
}

fn stay(broker: &mut Broker, id: &str) -> Reply {
    let epoch = broker.group.member_epoch(id).unwrap();
    broker.heartbeat(Heartbeat { member_id: id.into(), epoch, ..Heartbeat::default() }).unwrap()
}

fn statuses(reply: &Reply) -> Vec<i8> {
    reply.response.status.iter().flatten().map(|it| it.status_code).collect()
}

#[test]
fn internal_topics_follow_their_inputs() {
    assert_eq!(counts("two five +a", false), Ok(vec![5]));
    assert_eq!(counts("<b +c; <a >b; two >a; five >a", false), Ok(vec![5, 5, 5]));
    assert_eq!(counts("five >a; <a=3 >b; <b", false), Ok(vec![3, 3]));
    assert_eq!(counts("two <b >a; <a >b", false), Ok(vec![2, 2]));
    assert_eq!(counts("five >a; two <a +b", true), Ok(vec![2, 2]));
    assert_eq!(counts("two >a; five >b; <a <b", true), Ok(vec![5, 5]));
    assert_eq!(counts("two >a; five >b; <a=3 <b", true), Ok(vec![3, 3]));
    assert_eq!(counts("two absent", false), Err(Status::MissingSourceTopics));
    for text in ["two five", "five >a; two <a=3", "<a=3 <b=4", "two +five", "<a=2147483647"] {
        assert_eq!(counts(text, true), Err(Status::IncorrectlyPartitionedTopics), "{text}");
    }
}

#[test]
fn any_valid_topology_runs_once_its_topics_are_created() {
    const WORDS: [&str; 11] = ["two", "five", ">a", ">b", ">two", "<a", "<b", "<b=3", "+c", "+a", "+d"];
    let (mut random, mut stable) = (fastrand::Rng::with_seed(1), 0);
    for _ in 0..500 {
        let text = [3, 3, 2]
            .map(|words| Vec::from_iter((0..words).filter_map(|_| random.choice(WORDS))).join(" "))
            .join("; ");
        if topology(&text).check().is_ok() {
            let mut broker = Broker::new(&[("two", 2), ("five", 5)]);
            for topic in broker.heartbeat(join("a", &text)).unwrap().topics_to_create {
                assert!(topic.partitions > 0, "{text}");
                broker.set_topic(&topic.name, topic.partitions);
            }
            stay(&mut broker, "a");
            assert_eq!(broker.group.state(), "Stable", "{text}");
            stable += 1;
        }
    }
    assert!(stable > 50);
}

#[test]
fn assignments_wait_for_the_initial_delay_and_the_interval() {
    let mut broker = Broker::new(&[("in", 2)]);
    (broker.settings.initial_delay_ms, broker.settings.assignment_interval_ms) = (300, 100);
    let delayed = [Status::AssignmentDelayed as i8];
    assert_eq!(statuses(&broker.heartbeat(join("a", "in")).unwrap()), delayed);
    broker.advance(299);
    assert_eq!(broker.group.state(), "Assigning");
    broker.advance(1);
    assert_eq!(broker.group.state(), "Reconciling");
    assert_eq!(statuses(&broker.heartbeat(join("b", "in")).unwrap()), delayed);
    broker.advance(100);
    assert_eq!(stay(&mut broker, "b").response.active_tasks.unwrap().len(), 1);
}

#[test]
fn members_are_removed_when_their_time_is_up() {
    let mut broker = Broker::new(&[("in", 2)]);
    for id in ["a", "b"] {
        broker.heartbeat(join(id, "in")).unwrap();
    }
    stay(&mut broker, "a");
    for (after_ms, id, cause) in [(700, "a", Cause::RebalanceTimeout), (300, "b", Cause::SessionTimeout)] {
        broker.advance(after_ms - 1);
        assert!(broker.group.member_epoch(id).is_some() && broker.group.is_subscribed_to("in"));
        broker.advance(1);
        assert_eq!(
            (broker.group.member_epoch(id), broker.group.last_rebalance().unwrap().cause),
            (None, cause)
        );
    }
    assert!(!broker.group.is_subscribed_to("in"));
    assert_eq!((broker.group.next_deadline(), broker.group.member_bytes()), (None, 0));
}

#[test]
fn topic_creation_is_retried_and_its_error_is_reported() {
    let mut broker = Broker::new(&[("in", 2)]);
    assert_eq!(broker.heartbeat(join("a", "in +log")).unwrap().topics_to_create.len(), 1);
    assert_eq!(stay(&mut broker, "a").topics_to_create, []);
    broker.group.creation_ended(Some("denied".into()), broker.now_ms);
    broker.now_ms += 1_000;
    let reply = stay(&mut broker, "a");
    assert_eq!(reply.topics_to_create.len(), 1);
    assert!(reply.response.status.unwrap()[0].status_detail.ends_with("log; denied"));
}

#[test]
fn a_group_stays_within_its_memory() {
    let mut broker = Broker::new(&[("in", 100)]);
    broker.growth_max = 100;
    assert_eq!(broker.heartbeat(join("a", "in")).unwrap_err().code, ErrorCode::GroupMaxSizeReached);
    assert_eq!(broker.group.take_unwritten(), []);
    broker.growth_max = 5_000;
    assert_eq!(statuses(&broker.heartbeat(join("a", "in")).unwrap()), [Status::AssignmentDelayed as i8]);
    broker.growth_max = 50_000;
    stay(&mut broker, "a");
    assert_eq!(broker.group.state(), "Stable");
    assert!((5_000..50_000).contains(&broker.group.member_bytes()));
}
