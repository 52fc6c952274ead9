//! Proves what becomes of partitions when brokers come, go, stop and ask: in single steps, and that no sequence of them makes a leader
//! that may not lead, leaves alone what could be led, or forgets where acknowledged records are.

use std::collections::BTreeSet;

use model::{BrokerEpoch, LeaderEpoch, NodeId, PartitionEpoch, PartitionId, Uuid};
use net::protocol::ErrorCode;
use proptest::collection::vec;
use proptest::prelude::*;
use replication::lane::PartitionKey;
use replication::link::Alteration;
use replication::{BrokerRole, IsrProposal, RecoveryReport, Settle};

use super::test_image::{broker, counted, directory, facts_at, with_brokers};
use super::*;
use crate::metadata::{
    BrokerImage, GROUP_TOPIC, ImageBuilder, MetadataDelta, PartitionImage, SupportedFeature,
    TRANSACTION_TOPIC, encode_batch,
};

/// A controller with the log that it has written.
struct Cluster {
    image: MetadataImage,
    next_offset: i64,
    batches: Vec<Vec<MetadataRecord>>,
}

impl Cluster {
    fn at(image: MetadataImage) -> Self {
        Self { image, next_offset: 1_000, batches: Vec::new() }
    }

    /// Three brokers with the topic "three", whose partitions are on all of them, and "one", of which each has one partition.
    fn new() -> Self {
        let topic = |name: &str, replicas: &[&[i32]]| {
            let replicas = (0..).zip(replicas.iter().map(|nodes| nodes.to_vec())).collect();
            NewTopic { assignment: TopicAssignment::Manual(replicas), ..counted(name, 1, 1) }
        };
        let image = with_brokers(&MetadataImage::default(), 3);
        let facts = facts_at(0);
        let mut creation = TopicCreation::new(&image, &facts);
        let three = topic("three", &[&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]]);
        creation.create(three, Uuid([1; 16])).expect("it fits");
        creation.create(topic("one", &[&[1], &[2], &[3]]), Uuid([2; 16])).expect("it fits");
        Self::at(image.with(&creation.into_records()))
    }

    /// So many brokers with one topic.
    fn with_topic(brokers: i32, partitions: i32, replication_factor: i16) -> Self {
        let (image, facts) = (with_brokers(&MetadataImage::default(), brokers), facts_at(0));
        let mut creation = TopicCreation::new(&image, &facts);
        creation.create(counted("t", partitions, replication_factor), Uuid([1; 16])).expect("it fits");
        Self::at(image.with(&creation.into_records()))
    }

    fn ask<C: Command>(&mut self, command: C) -> Result<C::Outcome, ControllerError> {
        let Decision { records, outcome } = command.decide(&self.image, &facts_at(self.next_offset))?;
        let after = self.image.with(&records);
        MetadataDelta::of(&self.image, &records).check_covers(&self.image, &after);
        self.next_offset += i64::try_from(records.len()).expect("few") + 1;
        self.image = after;
        self.batches.push(records);
        Ok(outcome)
    }

    fn epoch(&self, id: i32) -> BrokerEpoch {
        self.image.broker(NodeId(id)).map_or(BrokerEpoch(-1), |broker| broker.epoch)
    }

    fn change_role(&mut self, id: i32, role: BrokerRole) {
        let change = RoleChange { id: NodeId(id), epoch: self.epoch(id), role };
        assert_eq!(self.ask(ChangeRoles(vec![change])), Ok(true));
    }

    /// Begin another life of a broker.
    fn register(&mut self, id: i32, is_clean: bool) -> Option<BrokerEpoch> {
        let incarnation = Uuid(i128::from(self.next_offset).to_be_bytes());
        let clean_stop = is_clean.then(|| self.epoch(id));
        let broker = BrokerImage { incarnation, ..broker(id) };
        self.ask(RegisterBroker { broker, clean_stop, is_heard: false }).expect("nothing is wrong with it")
    }

    fn partition(&self, topic: &str, index: i32) -> &PartitionImage {
        let topic = self.image.topic(topic).expect("it was created");
        topic.partition(PartitionId(index)).expect("it is there")
    }

    /// The three partitions as "leader@epoch isr", with the ELR in brackets.
    fn show(&self, topic: &str) -> String {
        let ids = |nodes: &[NodeId]| nodes.iter().map(ToString::to_string).collect::<String>();
        let show = |index| {
            let PartitionImage { leader, leader_epoch, isr, elr, .. } = self.partition(topic, index);
            let elr = if elr.is_empty() { String::new() } else { format!("({})", ids(elr)) };
            format!("{leader}@{leader_epoch} {}{elr}", ids(isr))
        };
        [0, 1, 2].map(show).join(", ")
    }

    /// What the leader of a partition of "three" asks for to have these members.
    fn isr_of(&self, index: i32, members: &[i32]) -> Alteration {
        let partition = self.partition("three", index);
        let said = |id| (partition.leader.0 != id).then_some(self.epoch(id));
        Alteration::Isr {
            proposal: IsrProposal {
                leader_epoch: partition.leader_epoch,
                partition_epoch: PartitionEpoch(partition.partition_epoch),
                isr: members.iter().map(|id| (NodeId(*id), said(*id))).collect(),
            },
        }
    }

    fn alter(&mut self, leader: i32, index: i32, alteration: Alteration) -> Result<String, ErrorCode> {
        let partitions = vec![(Uuid([1; 16]), PartitionId(index), alteration)];
        let command = AlterPartitions { leader: NodeId(leader), epoch: self.epoch(leader), partitions };
        let altered = self.ask(command).map_err(|error| error.code)?.pop().expect("one was asked for")?;
        assert_eq!(&altered, self.partition("three", index));
        Ok(self.show("three"))
    }
}

const AT_FIRST: &str = "1@0 123, 2@0 231, 3@0 312";
const ALONE: &str = "1@0 1, 2@0 2, 3@0 3";

#[test]
fn a_recovery_by_a_restored_directory_is_unclean_only_while_one_copy_is_on_record() {
    for (copies, is_unclean) in [(1, true), (2, false)] {
        let mut cluster = Cluster::new();
        let mut restored = broker(1);
        let (name, min, max) = BrokerImage::rollback_as_feature(directory(1));
        restored.features = vec![SupportedFeature { name, min, max }];
        let mut record = cluster.partition("three", 0).record();
        (record.leader, record.isr, record.leader_epoch) = (None, BTreeSet::new(), LeaderEpoch(1));
        record.durable.among = (1..).take(copies).map(directory).collect();
        record.durable.copies = copies;
        let key = PartitionKey { topic: Uuid([1; 16]), partition: PartitionId(0) };
        let facts = facts_at(cluster.next_offset);
        let mut changes = partition_changes::PartitionChanges::new(&cluster.image, &facts);
        let topic = cluster.image.topic("three").expect("it was created");
        changes.change(topic, key.partition, cluster.partition("three", 0), |it, _, _| {
            *it = record.clone();
            it.partition_epoch.0 += 1;
        });
        let records = changes.into_records();
        cluster.image = cluster.image.with(&records).with(&[MetadataRecord::Broker(restored.into())]);
        let report = RecoveryReport {
            node: NodeId(1),
            directory: directory(1),
            epoch: LeaderEpoch(1),
            view: LeaderEpoch(0),
            log_end: Offset(7),
        };
        assert_eq!(cluster.ask(RecoverPartitions(vec![(key, vec![report])])), Ok(()));
        let partition = cluster.partition("three", 0);
        assert_eq!((partition.leader, partition.unclean_epoch > LeaderEpoch(0)), (NodeId(1), is_unclean));
    }
}

#[test]
fn others_take_over_from_who_is_gone() {
    let mut cluster = Cluster::new();
    assert_eq!((&*cluster.show("three"), &*cluster.show("one")), (AT_FIRST, ALONE));
    for (id, role, three) in [
        (1, BrokerRole::Fenced, "2@1 23, 2@0 23, 3@0 32"),
        (1, BrokerRole::Active, "2@1 23, 2@0 23, 3@0 32"),
        (2, BrokerRole::Leaving, "3@2 3, 3@1 3, 3@0 3"),
        (2, BrokerRole::Gone, "3@2 3, 3@1 3, 3@0 3"),
        // Nobody is left who has everything.
        (3, BrokerRole::Fenced, "-1@3 (3), -1@2 (3), -1@1 (3)"),
        (2, BrokerRole::Active, "-1@3 (3), -1@2 (3), -1@1 (3)"),
        (3, BrokerRole::Active, "3@4 3, 3@3 3, 3@2 3"),
    ] {
        cluster.change_role(id, role);
        assert_eq!(cluster.show("three"), three, "{id} becomes {role:?}");
        assert_eq!(cluster.show("one"), ALONE, "nobody else could lead it");
    }
    let stale = RoleChange { id: NodeId(3), epoch: BrokerEpoch(1), role: BrokerRole::Fenced };
    assert_eq!(cluster.ask(ChangeRoles(vec![stale])), Ok(true));
    assert!(cluster.batches.last().is_some_and(Vec::is_empty), "it has registered anew");
}

#[test]
fn many_go_at_once() {
    let mut cluster = Cluster::new();
    let fence =
        |id| RoleChange { id: NodeId(id), epoch: BrokerEpoch(i64::from(id) * 10), role: BrokerRole::Fenced };
    assert_eq!(cluster.ask(ChangeRoles(vec![fence(1), fence(2)])), Ok(true));
    assert_eq!(cluster.show("three"), "3@1 3, 3@1 3, 3@0 3");
    assert_eq!(cluster.batches.concat().len(), 5, "one record for each partition and each broker");
}

#[test]
fn a_new_life_leads_in_new_epochs_and_has_only_what_was_stopped_cleanly() {
    for (is_clean, three) in [(true, "2@1 123, 2@0 231, 3@0 312"), (false, "2@1 23, 2@0 23, 3@0 32")] {
        let mut cluster = Cluster::new();
        let epoch = BrokerEpoch(cluster.next_offset);
        assert_eq!(cluster.register(1, is_clean), Some(epoch));
        assert_eq!(cluster.show("three"), three, "{is_clean}");
        assert!(
            cluster.image.broker(NodeId(1)).is_some_and(|broker| broker.is_fenced && broker.epoch == epoch)
        );
        cluster.change_role(1, BrokerRole::Active);
        assert_eq!((&*cluster.show("three"), &*cluster.show("one")), (three, ALONE));
    }
}

#[test]
fn registrations_that_cannot_be() {
    let mut cluster = Cluster::new();
    let life = |directories| BrokerImage { incarnation: Uuid([99; 16]), directories, ..broker(1) };
    let of_another = format!("Broker 2 is already registered with directory {}", directory(2));
    for (directories, is_heard, code, message) in [
        (
            vec![directory(1)],
            true,
            ErrorCode::DuplicateBrokerRegistration,
            "Another broker is registered with that broker id.",
        ),
        (vec![], false, ErrorCode::InvalidRegistration, "No directories specified in request"),
        (vec![Uuid::ZERO], false, ErrorCode::InvalidRegistration, "Reserved directory ID in request"),
        (vec![directory(1); 2], false, ErrorCode::InvalidRegistration, "Duplicate directory ID in request"),
        (vec![directory(2)], false, ErrorCode::InvalidRegistration, &of_another),
    ] {
        let command = RegisterBroker { broker: life(directories), clean_stop: None, is_heard };
        assert_eq!(cluster.ask(command), Err(ControllerError::new(code, message)));
    }
    let again = BrokerImage { rack: Some("r".to_owned()), ..broker(1) };
    let command = RegisterBroker { broker: again.clone(), clean_stop: None, is_heard: true };
    assert_eq!(cluster.ask(command), Ok(Some(again.epoch)), "the same life says more");
    assert_eq!(cluster.image.broker(NodeId(1)).map(|broker| (**broker).clone()), Some(again));
    assert_eq!(cluster.show("three"), AT_FIRST);
}

#[test]
fn leaders_alter_what_they_lead() {
    let mut cluster = Cluster::new();
    let isr = cluster.isr_of(0, &[1, 2]);
    assert_eq!(cluster.alter(2, 0, isr.clone()), Err(ErrorCode::InvalidRequest), "it does not lead");
    assert_eq!(cluster.alter(1, 0, isr.clone()), Ok("1@0 12, 2@0 231, 3@0 312".to_owned()));
    assert_eq!(cluster.partition("three", 0).record().durable.among.len(), 3, "until it is settled");
    assert_eq!(cluster.alter(1, 0, isr.clone()), Err(ErrorCode::InvalidUpdateVersion), "it is late");
    let settle = |partition_epoch| {
        let (leader_epoch, partition_epoch) = (LeaderEpoch(0), PartitionEpoch(partition_epoch));
        Alteration::Settle { settle: Settle { leader_epoch, partition_epoch, copies: 2 } }
    };
    assert_eq!(cluster.alter(1, 0, settle(9)), Err(ErrorCode::NotController), "it knows more");
    assert!(cluster.alter(1, 0, settle(1)).is_ok());
    assert_eq!(cluster.partition("three", 0).durable, None, "a majority of the two");
    for members in [&[1, 2, 4][..], &[2, 3]] {
        assert_eq!(cluster.alter(1, 0, cluster.isr_of(0, members)), Err(ErrorCode::InvalidRequest));
    }
    cluster.change_role(3, BrokerRole::Fenced);
    assert_eq!(cluster.alter(1, 0, cluster.isr_of(0, &[1, 2, 3])), Err(ErrorCode::IneligibleReplica));
    assert_eq!(cluster.alter(1, 5, isr.clone()), Err(ErrorCode::UnknownTopicOrPartition));
    cluster.change_role(1, BrokerRole::Fenced);
    assert_eq!(cluster.alter(1, 0, isr), Err(ErrorCode::FencedLeaderEpoch));
    let stale = AlterPartitions { leader: NodeId(1), epoch: BrokerEpoch(5), partitions: Vec::new() };
    let message = "Expected broker epoch 10, but got broker epoch 5";
    assert_eq!(cluster.ask(stale), Err(ControllerError::new(ErrorCode::StaleBrokerEpoch, message)));
}

#[test]
fn leaderships_go_back_to_the_first_replica_once_it_is_in_sync() {
    let mut cluster = Cluster::new();
    cluster.change_role(1, BrokerRole::Fenced);
    cluster.change_role(1, BrokerRole::Active);
    assert_eq!(cluster.ask(LeadPreferred(NodeId(1))), Ok(true));
    assert_eq!(cluster.show("three"), "2@1 23, 2@0 23, 3@0 32", "it is not in sync");
    cluster.alter(2, 0, cluster.isr_of(0, &[1, 2, 3])).expect("it has caught up");
    assert_eq!(cluster.ask(LeadPreferred(NodeId(1))), Ok(true));
    assert_eq!(cluster.show("three"), "1@2 123, 2@0 23, 3@0 32");
}

#[test]
fn fewer_copies_are_on_record_with_the_setting_and_more_when_they_are_there() {
    let set = |name: &str, value: &str| {
        let (name, value) = (name.to_owned(), Some(value.to_owned()));
        ConfigChange::Incremental(vec![crate::config::Alteration {
            name,
            op: crate::config::AlterOp::Set,
            value,
        }])
    };
    let of_topic =
        |value| AlterTopicConfigs { name: "three".to_owned(), change: set("min.insync.replicas", value) };
    let of_all = |value| AlterBrokerConfigs { node: None, change: set("min.insync.replicas", value) };
    let copies = |cluster: &Cluster| cluster.partition("three", 0).record().durable.copies;
    let mut cluster = Cluster::new();
    assert_eq!((cluster.ask(of_all("3")), copies(&cluster)), (Ok(()), 2), "the leader has to see to it");
    let PartitionImage { leader_epoch, partition_epoch, .. } = *cluster.partition("three", 0);
    let partition_epoch = PartitionEpoch(partition_epoch);
    cluster
        .alter(1, 0, Alteration::Settle { settle: Settle { leader_epoch, partition_epoch, copies: 3 } })
        .expect("it has");
    assert_eq!((cluster.ask(of_topic("3")), copies(&cluster)), (Ok(()), 3));
    assert_eq!((cluster.ask(of_all("1")), copies(&cluster)), (Ok(()), 3), "the topic says something else");
    assert_eq!((cluster.ask(of_topic("1")), copies(&cluster)), (Ok(()), 2), "a majority");
}

#[test]
fn a_new_controller_puts_on_record_that_its_settings_ask_for_less() {
    let mut cluster = Cluster::new();
    let PartitionImage { leader_epoch, partition_epoch, .. } = *cluster.partition("three", 0);
    let partition_epoch = PartitionEpoch(partition_epoch);
    let settle = Settle { leader_epoch, partition_epoch, copies: 3 };
    cluster.alter(1, 0, Alteration::Settle { settle }).expect("it leads");
    for changed in [1, 0] {
        assert_eq!(cluster.ask(FollowSettings), Ok(true));
        assert_eq!(cluster.batches.last().map(Vec::len), Some(changed));
        assert_eq!(cluster.partition("three", 0).record().durable.copies, 2);
    }
}

#[test]
fn internal_topics_get_replicas_on_fenced_brokers_too() {
    let mut cluster = Cluster::new();
    cluster.change_role(1, BrokerRole::Fenced);
    cluster.change_role(2, BrokerRole::Fenced);
    for name in [GROUP_TOPIC, TRANSACTION_TOPIC] {
        assert_eq!(internal_replicas(name, &cluster.image, &facts_at(0).config), 3, "{name}");
    }
}

#[test]
fn a_broker_is_taken_out_when_it_has_no_replicas_left() {
    let mut cluster = Cluster::new();
    let message = "Broker 1 still has replicas of 4 partition(s), including three-0. Move them to other brokers first, for example with `millrace cluster decommission 1`.";
    let used = Err(ControllerError::new(ErrorCode::InvalidRequest, message));
    assert_eq!(cluster.ask(UnregisterBroker(NodeId(1))), used);
    cluster.image = with_brokers(&cluster.image, 4);
    assert_eq!(cluster.ask(UnregisterBroker(NodeId(4))), Ok(()));
    assert!(cluster.image.broker(NodeId(4)).is_none());
    let message = "Broker ID 4 is not currently registered";
    let refused = Err(ControllerError::new(ErrorCode::BrokerIdNotRegistered, message));
    assert_eq!(cluster.ask(UnregisterBroker(NodeId(4))), refused);
}

#[test]
fn a_partition_comes_to_other_brokers_and_settings_count_for_as_many_as_there_are() {
    let mut cluster = Cluster::new();
    let reassign = |cluster: &mut Cluster, replicas: Option<&[i32]>| {
        let (topic, replicas) = ("three".to_owned(), replicas.map(<[i32]>::to_vec));
        let partitions = vec![Reassignment { topic, partition: 0, replicas }];
        let command = ReassignReplicas { partitions, allows_other_factor: true };
        assert_eq!(cluster.ask(command), Ok(vec![Ok(())]));
        cluster.show("three")
    };
    let rest = ", 2@0 231, 3@0 312";
    assert_eq!(reassign(&mut cluster, Some(&[3, 2])), format!("3@1 32{rest}"), "the first that stays leads");
    assert_eq!(cluster.partition("three", 0).replicas, [3, 2, 1].map(NodeId));
    assert_eq!(reassign(&mut cluster, None), format!("3@1 32{rest}"), "1 has to catch up");
    let isr = cluster.isr_of(0, &[1, 2, 3]);
    cluster.alter(3, 0, isr).expect("it has");
    let PartitionImage { replicas, moves, isr, .. } = cluster.partition("three", 0);
    assert_eq!(
        (replicas, isr, moves),
        (&[3, 2, 1].map(NodeId).to_vec(), &[3, 2, 1].map(NodeId).to_vec(), &None)
    );
}

#[test]
fn a_large_change_comes_in_batches_and_the_broker_last() {
    let mut cluster = Cluster::with_topic(3, 2_500, 3);
    while cluster.register(1, false).is_none() {
        assert_eq!(cluster.epoch(1), BrokerEpoch(10));
    }
    let sizes: Vec<_> = cluster.batches.iter().map(Vec::len).collect();
    assert_eq!(sizes, [1_000, 1_000, 501]);
    assert!(!is_to_be_replaced(&cluster.image, NodeId(1)) && is_to_be_replaced(&cluster.image, NodeId(2)));
}

fn serve_alone(cluster: &mut Cluster, was_clean: bool) {
    let broker = BrokerImage { incarnation: Uuid([7; 16]), ..broker(1) };
    assert_eq!(cluster.ask(ServeAlone { broker, was_clean }), Ok(true));
    assert!(cluster.image.broker(NodeId(1)).is_some_and(|broker| broker.is_active()));
}

#[test]
fn a_broker_alone_serves_with_one_small_batch() {
    let mut cluster = Cluster::with_topic(1, 5_000, 1);
    serve_alone(&mut cluster, false);
    assert_eq!(cluster.batches.concat().len(), 2, "its partitions stay as they are");
    let mut left_of_three = Cluster::new();
    serve_alone(&mut left_of_three, true);
    assert_eq!(left_of_three.show("one"), ALONE);
    assert!(left_of_three.image.brokers().filter(|broker| broker.is_active()).count() == 1);
    let led = |cluster: &Cluster| [0, 1, 2].map(|index| cluster.partition("three", index).leader.0);
    assert_eq!(led(&left_of_three), [1, 1, 1], "{}", left_of_three.show("three"));
}

#[test]
fn what_kafka_leaves_without_a_leader_is_led_by_who_alone_has_it() {
    let (me, nobody) = (NodeId(1), PartitionImage::NO_LEADER);
    for isr in [vec![], vec![me]] {
        let left = PartitionImage { isr, leader: nobody, ..PartitionImage::sample() };
        let (topic_id, partition) = (Uuid([1; 16]), PartitionId(0));
        let topic = MetadataRecord::Topic { name: "t".to_owned(), id: topic_id };
        let records = [topic, MetadataRecord::Partition { topic_id, partition, image: left }];
        let mut cluster = Cluster::at(with_brokers(&MetadataImage::default(), 1).with(&records));
        serve_alone(&mut cluster, false);
        let led = cluster.partition("t", 0);
        assert_eq!(
            (led.leader, led.leader_epoch, &led.isr[..], led.elr.len()),
            (me, LeaderEpoch(4), &[me][..], 0)
        );
    }
}

#[derive(Debug, Clone)]
enum Step {
    Role(i32, BrokerRole),
    Register(i32, bool),
    Isr(i32, Vec<i32>),
    Settle(i32),
    LeadPreferred(i32),
    Reassign(i32, Option<Vec<i32>>),
}

fn step() -> impl Strategy<Value = Step> {
    let roles =
        [BrokerRole::Active, BrokerRole::Active, BrokerRole::Fenced, BrokerRole::Leaving, BrokerRole::Gone];
    let role = proptest::sample::select(roles.to_vec());
    // Not one alone: its broker leads it whatever becomes of that.
    let replicas = proptest::sample::subsequence(vec![1, 2, 3], 2..=3).prop_shuffle();
    let replicas = proptest::option::weighted(0.8, replicas);
    prop_oneof![
        6 => (1..4, role).prop_map(|(id, role)| Step::Role(id, role)),
        4 => (1..4, any::<bool>()).prop_map(|(id, is_clean)| Step::Register(id, is_clean)),
        6 => (0..3, vec(1..4, 0..4)).prop_map(|(index, members)| Step::Isr(index, members)),
        3 => (0..3).prop_map(Step::Settle),
        2 => (1..4).prop_map(Step::LeadPreferred),
        3 => (0..3, replicas).prop_map(|(index, replicas)| Step::Reassign(index, replicas)),
    ]
}

impl Cluster {
    fn take(&mut self, step: Step) {
        match step {
            Step::Role(id, role) => self.change_role(id, role),
            Step::Register(id, is_clean) => {
                let is_known = self.image.broker(NodeId(id)).is_some();
                let before = self.epoch(id);
                assert!(self.register(id, is_clean) > Some(before), "the epoch rises");
                assert!((is_clean && is_known) || !self.trusts(id), "{id}: {}", self.show("three"));
            }
            Step::Isr(index, members) => {
                let leader = self.partition("three", index).leader.0;
                let members: Vec<_> = members.into_iter().chain([leader]).collect();
                let _refused = self.alter(leader, index, self.isr_of(index, &members));
            }
            Step::Settle(index) => {
                let partition = self.partition("three", index);
                let settle = Settle {
                    leader_epoch: partition.leader_epoch,
                    partition_epoch: PartitionEpoch(partition.partition_epoch),
                    copies: partition.isr.len() / 2 + 1,
                };
                let _refused = self.alter(partition.leader.0, index, Alteration::Settle { settle });
            }
            Step::LeadPreferred(id) => drop(self.ask(LeadPreferred(NodeId(id)))),
            Step::Reassign(partition, replicas) => {
                let partitions = vec![Reassignment { topic: "three".to_owned(), partition, replicas }];
                drop(self.ask(ReassignReplicas { partitions, allows_other_factor: true }));
            }
        }
    }

    /// Whether a broker may lead a partition of which others may have more on their disks.
    fn trusts(&self, id: i32) -> bool {
        let trusts = |index| {
            let partition = self.partition("three", index);
            let is_in = partition.isr.iter().chain(&partition.elr).any(|node| node.0 == id);
            is_in && partition.record().durable.among != BTreeSet::from([directory(id)])
        };
        (0..3).any(trusts)
    }

    fn check(&self, before: &MetadataImage) {
        self.image.check_invariants();
        assert_eq!(self.show("one"), ALONE);
        for index in 0..3 {
            let (partition, id) = (self.partition("three", index), PartitionId(index));
            let known = before.topic("three").and_then(|topic| topic.partition(id)).expect("it was there");
            let is_active = |id: &NodeId| self.image.broker(*id).is_some_and(|broker| broker.is_active());
            let pool = if partition.isr.is_empty() { &partition.elr } else { &partition.isr };
            let can_be_led = pool.iter().any(is_active);
            assert_eq!(partition.leader != PartitionImage::NO_LEADER, can_be_led, "{}", self.show("three"));
            assert!(!can_be_led || is_active(&partition.leader), "{}", self.show("three"));
            assert!(partition == known || partition.partition_epoch > known.partition_epoch);
            assert!(partition.leader == known.leader || partition.leader_epoch > known.leader_epoch);
            let durable = partition.record().durable;
            assert!(partition.isr.iter().all(|id| durable.among.contains(&partition.directory(*id))));
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    #[test]
    fn partitions_follow_their_brokers(steps in vec(step(), 1..40)) {
        let mut cluster = Cluster::new();
        let first = cluster.image.clone();
        for step in steps {
            let before = cluster.image.clone();
            cluster.take(step);
            cluster.check(&before);
        }
        let mut replayed = ImageBuilder::from_image(&first);
        for records in cluster.batches.iter().filter(|records| !records.is_empty()) {
            let batch = encode_batch(records, &[], 0).expect("encodes");
            replayed.apply_batch(&model::RecordBatch::parse(&batch).expect("a batch")).expect("decodes");
        }
        prop_assert_eq!(replayed.build(), cluster.image);
    }
}
