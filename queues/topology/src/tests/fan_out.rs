//! Live messages within one gateway.

use queue_types::{MqttEnvelope, TableVersion};

use super::subscriptions::{at, published};
use super::*;
use crate::mqtt::{FanOut, Grant, Options, Subscriber};

pub(super) fn taken(subscriber: &Subscriber) -> Vec<(Message, Grant)> {
    let mut all = Vec::new();
    subscriber.take(|message, grant| {
        all.push((message.clone(), grant.clone()));
        true
    });
    all
}

#[test]
fn overlapping_subscriptions_give_one_copy_on_one_path() {
    let (mut fan_out, both, plain) = (FanOut::new(1 << 20), Subscriber::new(1, 1), Subscriber::new(2, 2));
    fan_out.set(&both, "a/#", Some(Options { id: 7, retain_as_published: true, ..at(0) }));
    fan_out.set(&both, "a/b", Some(Options { id: 8, no_local: true, ..at(1) }));
    fan_out.set(&plain, "a/b", Some(at(0)));
    let messages = [published("a/b", 0, 9), published("a/b", 1, 9), published("a/b", 1, 1)];
    messages.iter().for_each(|message| _ = fan_out.deliver(TableVersion(1), message));
    let grant = |qos, ids: &[u32]| Grant { qos, retain_as_published: true, ids: ids.into() };
    assert_eq!(
        taken(&both),
        [(messages[0].clone(), grant(1, &[7, 8])), (messages[2].clone(), grant(0, &[7]))]
    );
    assert_eq!(taken(&plain), messages.map(|message| (message, Grant::default())));
    assert_eq!(fan_out.grant(&both, b"a/b", 9), Some(grant(1, &[7, 8])));
    assert_eq!((fan_out.grant(&plain, b"a", 9), fan_out.bytes()), (None, 0));

    assert_eq!(fan_out.interest("a/b"), Some(at(0)));
    fan_out.set(&plain, "a/b", None);
    assert_eq!(fan_out.interest("a/b"), Some(at(1)));
    fan_out.set(&both, "a/b", None);
    assert_eq!(fan_out.interest("a/b"), None);
}

#[test]
fn many_subscribers_share_one_converted_message() {
    let mut fan_out = FanOut::new(32 << 20);
    let subscribers: Vec<_> = (1..=20_000).map(|id| Subscriber::new(id, id)).collect();
    subscribers.iter().for_each(|subscriber| fan_out.set(subscriber, "a/+", Some(at(0))));
    fan_out.deliver(TableVersion(1), &message("publish amq.topic a.b"));
    let copies: Vec<_> = subscribers.iter().map(|it| taken(it).remove(0).0).collect();
    assert!(copies.iter().all(|copy| copy.as_bytes().as_ptr() == copies[0].as_bytes().as_ptr()));
    assert_eq!(copies[0].mqtt().unwrap().0.topic, b"a/b");
}

#[test]
fn a_burst_of_large_messages_waits_while_there_is_memory() {
    let (mut fan_out, reader) = (FanOut::new(32 << 20), Subscriber::new(0, 1));
    fan_out.set(&reader, "a", Some(at(0)));
    let message =
        Message::from_mqtt(&MqttEnvelope { topic: b"a", ..MqttEnvelope::default() }, &vec![0; 500_000]);
    (0..100).for_each(|_| _ = fan_out.deliver(TableVersion(1), &message));
    assert_eq!((taken(&reader).len(), fan_out.dropped()), (100, 0));
}

#[test]
fn clients_that_do_not_read_take_bounded_memory_and_lose_only_their_own_messages() {
    const BUDGET: usize = 1 << 20;
    let (mut fan_out, reader) = (FanOut::new(BUDGET), Subscriber::new(0, 1));
    let stuck: Vec<_> = (1..=50).map(|id| Subscriber::new(id, 1)).collect();
    stuck.iter().enumerate().for_each(|(n, it)| fan_out.set(it, &n.to_string(), Some(at(0))));
    fan_out.set(&reader, "#", Some(at(0)));
    for n in 0..5_000 {
        let topic = (n % 50).to_string();
        fan_out.deliver(
            TableVersion(1),
            &Message::from_mqtt(
                &MqttEnvelope { topic: topic.as_bytes(), ..MqttEnvelope::default() },
                &[0; 4_000],
            ),
        );
        assert_eq!(taken(&reader).len(), 1);
        assert!(fan_out.bytes() < 3 * BUDGET);
    }
    (0..2).for_each(|_| fan_out.evict(stuck.iter().map(|it| &**it)));
    assert!(fan_out.bytes() < BUDGET);
    let kept: usize = stuck.iter().map(|it| taken(it).len()).sum();
    assert_eq!((kept as u64 + fan_out.dropped(), fan_out.bytes()), (5_000, 0));
}
