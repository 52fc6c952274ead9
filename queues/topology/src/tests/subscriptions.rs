//! MQTT subscriptions in the table.

use std::collections::BTreeMap;

use queue_types::mqtt::{home_of, session_id};
use queue_types::{KafkaRecord, MqttEnvelope, MqttProperty, QueueRef, StoreId, TableVersion};

use super::cluster::{collect, replay, term};
use super::*;
use crate::cluster::{Follower, Push, recover};
use crate::mqtt::{CHANGE_WEIGHT, Edit, Options, Subscription, SubscriptionKey};
use crate::mutant::{Mutant, plant};

pub(super) fn at(qos: u8) -> Options {
    Options { qos, ..Options::default() }
}

pub(super) fn published(topic: &str, qos: u8, publisher: u64) -> Message {
    Message::from_mqtt(
        &MqttEnvelope { topic: topic.as_bytes(), qos, publisher, ..MqttEnvelope::default() },
        b"",
    )
}

pub(super) fn persistent(number: u64) -> QueueRef {
    let id = session_id(1, number);
    QueueRef { store: home_of(id), id }
}

fn transient(node: i32, number: u64) -> QueueRef {
    QueueRef { store: StoreId::Local(owner(node).gateway), ..persistent(number) }
}

pub(super) fn gateway(node: i32) -> QueueRef {
    SubscriptionKey::of_gateway(owner(node).gateway, "".into()).subscriber
}

pub(super) fn live(node: i32) -> Target {
    Target::Subscribers(owner(node).gateway)
}

pub(super) fn put(subscriber: QueueRef, filter: &str, options: Options) -> Edit {
    Edit::Put(Subscription {
        key: SubscriptionKey { subscriber, filter: filter.into() },
        options,
        publisher: 5,
    })
}

pub(super) fn remove(subscriber: QueueRef, filter: &str) -> Edit {
    Edit::Remove(SubscriptionKey { subscriber, filter: filter.into() })
}

impl Broker {
    pub(super) fn edit(&mut self, epoch: u64, edits: impl IntoIterator<Item = Edit>) {
        self.change(&Change::Subscriptions { edits: edits.into_iter().map(|it| (epoch, it)).collect() })
            .unwrap();
    }

    fn by_store(&self, message: &Message, due_at: Option<&str>) -> Vec<Target> {
        let mut targets = Vec::new();
        assert!(self.table.route("/", message, due_at, &mut targets));
        targets
    }

    pub(super) fn by_mqtt(&self, message: &Message) -> Vec<Target> {
        let mut targets = Vec::new();
        self.table.route_mqtt(message, &mut targets).unwrap();
        assert_eq!(targets, self.by_store(message, Some("amq.topic")));
        targets
    }
}

#[test]
fn the_lower_qos_chooses_between_the_queue_and_the_gateway() {
    for sessions in [1, 100] {
        let (mut broker, queues) = (Broker::new(""), (0..sessions).map(persistent));
        let options = Options { no_local: true, ..at(2) };
        broker.edit(1, queues.clone().flat_map(|it| [put(it, "a/+", options), put(it, "a/#", options)]));
        broker.edit(
            1,
            [put(gateway(0), "a/+", at(1)), put(gateway(1), "#", at(0)), put(persistent(200), "#", at(0))],
        );
        assert_eq!(broker.by_mqtt(&published("a/b", 0, 9)), [live(0), live(1)]);
        assert_eq!(
            broker.by_mqtt(&published("a/b", 1, 9)),
            queues.map(Target::Queue).chain([live(1)]).collect::<Vec<_>>()
        );
        assert_eq!(broker.by_mqtt(&published("a/b", 1, 5)), [live(1)]);
        broker.run("drop");
        assert_eq!(broker.by_mqtt(&published("b", 0, 9)), [live(1)]);
    }
}

#[test]
fn other_protocols_reach_subscribers_only_through_amq_topic() {
    let mut broker = Broker::new(
        "exchange x fanout; bind x amq.topic - to-exchange; queue s durable x-queue-type=stream; bind x s -",
    );
    broker.edit(1, [put(persistent(1), "a/b.c", at(1)), put(gateway(0), "a/+", at(0))]);
    let both = [Target::Queue(persistent(1)), live(0)];
    assert_eq!(broker.targets("publish amq.topic a.b/c").unwrap(), both);
    assert_eq!(broker.targets("publish amq.topic z CC=[a.b]").unwrap(), []);
    assert_eq!(broker.targets("publish amq.direct a.b").unwrap(), []);
    assert_eq!(broker.by_store(&message("publish x a.b/c"), Some("amq.topic")), [live(0)]);
    let record = |topic| {
        let record = KafkaRecord { topic, exchange: "x", key: Some(b"a.b/c"), ..KafkaRecord::default() };
        Message::from_kafka(&record, std::iter::empty())
    };
    assert_eq!(broker.by_store(&record("s"), None), both);
    assert!(broker.by_store(&record("t"), None).contains(&Target::Topic("s".into())));
    broker.vhost = "other";
    broker.run("vhost -");
    assert_eq!(broker.targets("publish amq.topic a.b/c").unwrap(), []);
}

#[test]
fn mqtt_messages_reach_bindings_by_key_and_by_user_property() {
    let broker = Broker::new(
        "queue k; queue h; bind amq.topic k a.*; bind amq.topic amq.headers # to-exchange; bind amq.headers h - color=red",
    );
    let queue = |name| [broker.table.find("/", name).unwrap()];
    assert_eq!(broker.by_mqtt(&published(&format!("a/{}", "b.".repeat(30_000)), 0, 1)), queue("k"));
    let mut properties = Vec::new();
    MqttProperty::User(b"color", b"red").encode(&mut properties);
    let envelope = MqttEnvelope { topic: b"a.b", properties: &properties, ..MqttEnvelope::default() };
    assert_eq!(broker.by_mqtt(&Message::from_mqtt(&envelope, b"")), queue("h"));
}

#[test]
fn a_shared_queue_is_private_and_ends_with_its_last_subscription() {
    let (mut broker, names) = (Broker::new("policy all .* 1 max-length=0"), ["$share/g/a", "$share/h/a"]);
    let empty = broker.table.bytes();
    broker.edit(1, names.map(|name| put(transient(0, 2), name, at(0))));
    broker.edit(1, [put(persistent(1), names[0], at(1))]);
    let [g, h] = names.map(|name| broker.table.shared_queue(name).unwrap());
    assert_ne!(g.id, h.id);
    assert_eq!(broker.by_mqtt(&published("a", 0, 5)), [g.min(h), g.max(h)].map(Target::Queue));

    assert!(!broker.change(&Change::RemoveQueue { id: g.id }).unwrap().changed);
    assert_eq!((broker.table.find("/", names[0]), broker.host().queue_count()), (None, 0));
    assert_eq!(broker.table.queue(g.id).unwrap().settings.max_length, None);

    let version = broker.table.version();
    broker.change(&Change::CleanUp { lost: broker.table.gateways().collect() }).unwrap();
    assert_eq!(broker.by_mqtt(&published("a", 1, 5)), [Target::Queue(g)]);
    let sessions = broker.table.next_session(QueueId(0)).into_iter().collect();
    broker.change(&Change::EndSessions { sessions }).unwrap();
    assert_eq!(broker.table.removed_since(version), Some(vec![h.id, g.id]));
    assert_eq!((broker.table.queue(g.id), broker.table.bytes()), (None, empty));
}

#[test]
fn a_change_of_full_weight_takes_one_decision_and_gives_each_shared_queue_its_own_id() {
    for filter in ["a".into(), "a".repeat(32_000), "a".repeat(65_000)] {
        let (broker, name) = (Broker::new("queue q"), |n| format!("$share/{n}/{filter}"));
        let edit = |n| (1, put(persistent(n), &name(n), at(1)));
        let numbers = 0..CHANGE_WEIGHT.div_ceil(edit(0).1.weight()) as u64;
        let change = Change::Subscriptions { edits: numbers.clone().map(edit).collect() };
        let decision = decide(&broker.table, &change, broker.capacity).unwrap();
        assert!(decision.applied.is_some());
        let ids = numbers.map(|n| decision.table.shared_queue(&name(n)).unwrap().id.0);
        assert!(ids.eq(broker.table.version().0..decision.table.version().0));
    }
}

#[test]
fn a_connection_that_was_taken_over_changes_nothing() {
    let filters_after_takeover = || {
        let (mut broker, session) = (Broker::new(""), persistent(1));
        broker.edit(1, [put(session, "kept", at(1))]);
        broker.edit(2, [Edit::Fence(session.id)]);
        broker.table = replay(&broker.log);
        broker.edit(1, [remove(session, "kept"), put(session, "late", at(1))]);
        broker.table.subscriptions_of(session).map(|it| it.key.filter.to_string()).collect::<Vec<_>>()
    };
    assert_eq!(filters_after_takeover(), ["kept"]);
    plant(Some(Mutant::EditsAfterTakeover));
    assert_eq!(filters_after_takeover(), ["late"]);
}

#[test]
fn a_new_leader_recovers_everything_from_a_compacted_log_and_reports() {
    let (mut broker, random) = (Broker::new("queue own exclusive"), &mut fastrand::Rng::with_seed(1));
    let logged = broker.log.len();
    broker.edit(
        1,
        (0..1_400).map(|n| put([gateway(0), transient(0, 50), gateway(1)][n % 3], &n.to_string(), at(1))),
    );
    assert_eq!(broker.log.len(), logged);
    for epoch in 0..60 {
        let edit = |_| {
            let session = random.choice([persistent(1), persistent(2), transient(1, 3)]).unwrap();
            let filter = pick(random, &["a", "#", "$share/g/a", "$share/h/#"]);
            if random.bool() { put(session, filter, at(random.u8(..3))) } else { remove(session, filter) }
        };
        broker.edit(epoch, (0..8).map(edit));
    }
    let last: BTreeMap<_, _> =
        broker.log.iter().map(Record::to_log).zip(0..).map(|(it, n)| (it.0, (n, it.1))).collect();
    let mut compacted: Vec<_> = last.into_iter().collect();
    compacted.sort_by_key(|it| it.1.0);
    let log: Vec<_> =
        compacted.iter().map(|(key, (_, value))| Record::from_log(key, value.as_deref()).unwrap()).collect();
    let mut follower = Follower::default();
    assert!(
        Push::snapshot(&broker.table).all(|part| follower.receive(term(0), decode(&encode(&part)).unwrap()))
    );
    let reports = [0, 1].map(|node| collect(&mut follower, term(1), node));
    assert_eq!(reports[0].len(), 2);
    let recovered = recover(replay(&log), &reports.concat(), term(1), TableVersion(0));
    assert_eq!((contents(&recovered), recovered.bytes()), (contents(&broker.table), broker.table.bytes()));

    broker.change(&Change::CleanUp { lost: vec![owner(0).gateway] }).unwrap();
    assert_eq!(broker.table.gateways().collect::<Vec<_>>(), [owner(1).gateway]);
}

#[test]
fn a_full_table_skips_new_subscriptions_and_keeps_space_for_the_rest() {
    let (mut broker, session) = (Broker::new(""), persistent(1));
    broker.capacity.bytes_max = 64 << 10;
    broker.edit(1, (0..1_000).map(|n| put(session, &n.to_string(), at(1))));
    assert!((100..1_000).contains(&broker.table.subscription_count()));
    broker.edit(1, [put(session, "0", at(0)), put(gateway(0), "0", at(0))]);
    assert_eq!(broker.by_mqtt(&published("0", 1, 9)), [live(0)]);
    broker.run("queue q");
}

#[test]
fn a_publish_that_takes_too_many_steps_is_refused() {
    let (mut broker, mut targets) = (Broker::new(""), Vec::new());
    let filter =
        |n: u32| (0..8).map(|bit| if n >> bit & 1 == 0 { "a/" } else { "+/" }).collect::<String>() + "+";
    broker.edit(1, (0..256).map(|n| put(gateway(0), &filter(n), at(0))));
    assert_eq!(broker.by_mqtt(&published(&"a/".repeat(8), 0, 9)), [live(0)]);
    let long = published(&("a/".repeat(8) + &"b".repeat(65_000)), 0, 9);
    assert!(broker.table.route_mqtt(&long, &mut targets).is_err() && targets.is_empty());
}

#[test]
fn queues_that_read_a_topic_are_validated_and_indexed() {
    let mut broker = Broker::new("queue plain; queue q x-millrace-topic=events");
    assert_eq!(broker.table.topic_queues().map(|it| it.source_topic()).collect::<Vec<_>>(), [Some("events")]);
    for line in [
        "queue q x-millrace-topic=others",
        "queue r x-millrace-topic=5",
        "queue r x-millrace-topic=a/b",
        "queue r x-millrace-topic=__queues",
        "queue r exclusive x-millrace-topic=events",
        "queue r durable x-queue-type=stream x-millrace-topic=events",
    ] {
        assert_eq!(broker.ask(line).unwrap_err().kind, ErrorKind::PreconditionFailed, "{line}");
    }
    broker.run("remove q");
    assert!(broker.table.topic_queues.is_empty());
}

#[test]
fn the_stored_form_does_not_change() {
    let queue = QueueRef { store: StoreId::Shared(2), id: QueueId(3) };
    let options = Options { qos: 2, no_local: true, retain_as_published: false, id: 4 };
    let key = SubscriptionKey { subscriber: queue, filter: "a".into() };
    let subscription = Record::Subscription(Subscription { key, options, publisher: 5 }.into());
    for (record, key, value) in [
        (subscription, vec![1, 7, 0, 2, 3, 1, b'a'], vec![1, 8, 0, 2, 3, 1, b'a', 2, 1, 0, 4, 5]),
        (Record::Session { id: queue.id, epoch: 4 }, vec![1, 8, 3], vec![1, 9, 3, 4]),
        (Record::SharedQueue { name: "a".into(), queue }, vec![1, 9, 1, b'a'], vec![1, 10, 1, b'a', 0, 2, 3]),
    ] {
        assert_eq!(record.to_log(), (key.into(), Some(value.into())));
    }
}
