use ::topology::mqtt::Options;
use ::topology::{Capacity, RoutingTable, decide};
use queue_types::mqtt::{Claim, Connect, Connected, MqttCommand, MqttOutcome, session_id};

use super::*;

const HERE: GatewayId = GatewayId { node: 1, incarnation: 1, shard: 0 };
const THERE: GatewayId = GatewayId { node: 2, ..HERE };
const CLAIM: Claim = Claim { session: session_id(0, 1), epoch: 1 };

impl Bench {
    fn send_connect(&mut self) -> ConsumerId {
        let connect = Connect {
            client_id: "c".into(),
            user: "u".into(),
            clean_start: true,
            expiry_s: 0,
            will: None,
            consumer: ConsumerId(0),
            prefetch: 1,
            stores: 1,
        };
        drop(self.state.connect(self.client, (A.store, TABLE), StoreId::Local(HERE), connect));
        let [Command::Mqtt(MqttCommand::Connect(sent))] = &self.connect(A)[..] else { panic!("no Connect") };
        sent.consumer
    }

    fn grant_session(&mut self, consumer: ConsumerId, is_persistent: bool) {
        let (received, tracked) = Default::default();
        let connected =
            Connected { claim: CLAIM, consumer, is_present: false, is_persistent, received, tracked };
        let outcomes = vec![(1, MqttOutcome::Connected(Box::new(connected)).into())];
        self.emit(A, FromStore::Answered { through: 1, outcomes });
    }

    fn announce(&mut self, table: &mut RoutingTable) {
        let change = self.state.next_announcement(HERE).change.unwrap();
        *table = decide(table, &change, Capacity { stores: 1, bytes_max: usize::MAX }).unwrap().table;
    }

    /// Publish until the client is paused, and return the number of messages.
    fn fill(&mut self, to: GatewayId) -> usize {
        let publish = |_: &usize| {
            self.state.publish(self.client, (&[Target::Subscribers(to)], TABLE), message(), None);
            !self.state.clients[&self.client].may_publish()
        };
        (1..20_000).find(publish).unwrap()
    }
}

#[test]
fn a_session_that_is_granted_after_its_client_has_ended_is_disconnected() {
    let mut bench = Bench::new();
    let consumer = bench.send_connect();
    bench.state.remove_client(bench.client);
    bench.grant_session(consumer, true);
    let disconnect = MqttCommand::Disconnect { claim: CLAIM, consumer, sends_will: true, expiry_s: None };
    assert_eq!(bench.commands(A), [disconnect.into()]);
}

#[test]
fn a_takeover_cancels_the_client_and_only_persistent_subscriptions_outlive_it() {
    for is_persistent in [false, true] {
        let (mut bench, mut table) = (Bench::new(), RoutingTable::default());
        let consumer = bench.send_connect();
        bench.grant_session(consumer, is_persistent);
        for (filter, qos) in [("a", 1), ("a", 0), ("b", 2)] {
            bench.state.set_filter(bench.client, &filter.into(), Some(Options { qos, ..Options::default() }));
            bench.announce(&mut table);
        }
        assert_eq!(
            (table.subscription_count(), table.gateways().count()),
            (if is_persistent { 2 } else { 1 }, 1)
        );
        bench.emit(A, FromStore::Cancelled { consumer });
        assert!(matches!(bench.events()[..], [Event::Cancelled { .. }]));
        assert!(bench.state.disconnect(bench.client, true, None, None));
        bench.announce(&mut table);
        assert_eq!(
            (table.subscription_count(), table.gateways().count()),
            (if is_persistent { 2 } else { 0 }, 0)
        );
    }
}

#[test]
fn a_request_does_not_wait_for_the_removals_of_ended_clients() {
    let mut bench = Bench::new();
    let consumer = bench.send_connect();
    bench.grant_session(consumer, false);
    for number in 0..5_000 {
        bench.state.set_filter(bench.client, &number.to_string().into(), Some(Options::default()));
    }
    while bench.state.next_announcement(HERE).change.is_some() {}
    bench.state.disconnect(bench.client, true, None, None);
    drop(bench.state.announcements.barrier(bench.client + 1));
    assert_eq!(bench.state.next_announcement(HERE).barriers.len(), 1);
    assert!(bench.state.next_announcement(HERE).change.is_some());
}

#[test]
fn a_large_request_delays_no_other_and_leaves_nothing_if_its_client_ends() {
    let (mut bench, mut table) = (Bench::new(), RoutingTable::default());
    let consumer = bench.send_connect();
    bench.grant_session(consumer, false);
    for number in 0..2_000 {
        bench.state.set_filter(bench.client, &format!("$share/{number}/a").into(), Some(Options::default()));
    }
    drop(bench.state.announcements.barrier(bench.client + 1));
    assert_eq!(bench.state.next_announcement(HERE).barriers.len(), 1);
    bench.announce(&mut table);
    assert!(table.subscription_count() > 0);
    bench.state.disconnect(bench.client, true, None, None);
    while let Some(change) = bench.state.next_announcement(HERE).change {
        table = decide(&table, &change, Capacity { stores: 1, bytes_max: usize::MAX }).unwrap().table;
    }
    assert_eq!(table.bytes(), RoutingTable::default().bytes());
}

#[test]
fn a_publish_to_a_session_that_ended_with_its_broker_is_confirmed() {
    let (mut bench, store) = (Bench::new(), StoreId::Local(THERE));
    bench.publish(1, &[Target::Queue(QueueRef { store, id: CLAIM.session })]);
    bench.state.on_link_event(store, LinkEvent::Gone);
    bench.state.take_frames(store, 0);
    assert_eq!(bench.events(), [confirmed(1, 1, true)]);
}

#[test]
fn publishers_wait_for_a_shard_but_not_for_a_silent_broker() {
    for to in [HERE, THERE] {
        let mut bench = Bench::new();
        let count = bench.fill(to);
        assert_eq!(bench.state.take_batches()[0].1.len(), count);
        assert_eq!((bench.events(), bench.fill(to)), (vec![Event::Writable], count));
        (0..3).for_each(|_| bench.state.tick_outlets(HERE.node));
        assert!(bench.state.take_batches().is_empty());
        bench.state.send_live(None, to, (TABLE, message()));
        let expected = if to == HERE { (vec![], 0) } else { (vec![Event::Writable], 1) };
        assert_eq!((bench.events(), bench.state.outlets.dropped), expected);
        bench.state.batch_answered(to, true);
        assert_eq!(bench.state.take_batches()[0].1.len(), count);
    }
}
