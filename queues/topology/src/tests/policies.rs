use std::sync::Arc;

use queue_types::{Overflow, QueueSettings, Retry};

use super::*;

fn settings(broker: &Broker, queue: &str) -> Arc<QueueSettings> {
    broker.table.queue_info(broker.host().queue(queue).unwrap()).settings
}

#[test]
fn the_lowest_limit_of_argument_policy_and_operator_policy_applies() {
    let mut broker = Broker::new("queue q x-max-length=10");
    for (line, limit) in [
        ("policy a ^q$ 0 max-length=20", 10),
        ("policy b ^q$ 1 max-length=5", 5),
        ("policy c ^other$ 9 max-length=1", 5),
        ("policy o . 0 max-length=7 operator", 5),
        ("policy d q 2 expires=1000", 7),
        ("unset o operator", 10),
    ] {
        broker.run(line);
        assert_eq!(settings(&broker, "q").max_length, Some(limit), "{line}");
    }
}

#[test]
fn arguments_override_policies_except_for_the_overflow_of_quorum_queues() {
    let broker = Broker::new(
        "queue c x-overflow=drop-head x-dead-letter-exchange=own; queue q durable x-queue-type=quorum x-overflow=drop-head;
         policy p . 0 overflow=reject-publish dead-letter-exchange=common",
    );
    for (name, overflow, exchange) in
        [("c", Overflow::DropHead, "own"), ("q", Overflow::RejectPublish, "common")]
    {
        let settings = settings(&broker, name);
        assert_eq!(
            (settings.overflow, &*settings.dead_letter.as_ref().unwrap().exchange),
            (overflow, exchange)
        );
    }
}

#[test]
fn only_quorum_queues_have_a_delivery_limit() {
    let mut broker = Broker::new(
        "queue c; queue q durable x-queue-type=quorum; queue u durable x-queue-type=quorum x-delivery-limit=-1",
    );
    let limits = |broker: &Broker| ["c", "q", "u"].map(|name| settings(broker, name).delivery_limit);
    assert_eq!(limits(&broker), [None, Some(20), None]);
    broker.run("policy p . 0 delivery-limit=50");
    assert_eq!(limits(&broker), [None, Some(50), Some(50)]);
}

#[test]
fn retry_needs_a_type_and_a_minimum() {
    let mut broker = Broker::new("queue q x-delayed-retry-type=failed");
    assert_eq!(settings(&broker, "q").retry, None);
    broker.run("policy p . 0 delayed-retry-min=100");
    assert_eq!(
        settings(&broker, "q").retry,
        Some(Retry { on_failed: true, on_returned: false, min_ms: 100, max_ms: 100 })
    );
}

#[test]
fn a_pattern_may_start_with_a_negative_lookahead() {
    let broker = Broker::new(
        r"queue tmp.a; queue b.dlq; queue a.tmp.a; policy p ^(?!(tmp|x\))\.|.*dlq$).* 0 expires=5",
    );
    assert_eq!(
        ["tmp.a", "b.dlq", "a.tmp.a"].map(|name| settings(&broker, name).expires_ms),
        [None, None, Some(5)]
    );
}

#[test]
fn invalid_policies_are_refused() {
    for (line, problem) in [
        ("policy p . 0", "no policy provided"),
        ("policy p . 0 ha-mode=all", "[{<<\"ha-mode\">>,<<\"all\">>}] are not recognised policy settings"),
        ("policy p . 0 max-length=a", "<<\"a\">> is not a valid maximum length"),
        ("policy p . 0 dead-letter-exchange=x operator", "not recognised"),
        ("policy p ( 0 expires=1", "regular expression"),
        ("policy p (a{999}){999} 0 expires=1", "regular expression"),
    ] {
        assert!(Broker::new("").ask(line).unwrap_err().text.contains(problem), "{line}");
    }
}
