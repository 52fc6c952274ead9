//! Messages that are on their way while a client's subscriptions change to or from `QoS` 0.

use std::collections::VecDeque;

use queue_types::TableVersion;

use super::fan_out::taken;
use super::subscriptions::{at, gateway, live, persistent, published, put, remove};
use super::*;
use crate::mqtt::{FanOut, Subscriber};
use crate::mutant::{Mutant, plant};

/// Replace one subscription and add or remove an overlapping one, at random. Returns whether each message arrived exactly once.
fn delivers_once(seed: u64) -> bool {
    let (mut broker, random, session) = (Broker::new(""), &mut fastrand::Rng::with_seed(seed), persistent(1));
    let (mut fan_out, client) = (FanOut::new(1 << 20), Subscriber::new(1, 5));
    fan_out.set(&client, "a/#", Some(at(0)));
    broker.edit(1, [put(gateway(0), "a/#", at(0))]);
    if random.bool() {
        broker.edit(1, [put(gateway(0), "#", at(0))]);
    }
    let (mut sent, mut received, mut in_flight) = (Vec::new(), Vec::new(), VecDeque::new());
    let edit =
        |of, filter, options: Option<_>| options.map_or_else(|| remove(of, filter), |it| put(of, filter, it));
    for _ in 0..20 {
        let filter = pick(random, &["a/#", "a/+"]);
        let options = at(random.u8(..3));
        let options = (filter == "a/#" || random.bool()).then_some(options);
        for step in 0..5 {
            let version = broker.table.version();
            match step {
                0 => fan_out.begin_change(&client, filter, options),
                2 => broker.edit(1, [edit(session, filter, options)]),
                3 => fan_out.finish_change(&client, &filter.into(), options, &(version..=version)),
                _ => broker.edit(1, [edit(gateway(0), filter, fan_out.interest(filter))]),
            }
            let message = published(&format!("a/{}", sent.len()), random.u8(..3), 9);
            for target in broker.by_mqtt(&message) {
                if target == live(0) {
                    in_flight.push_back((broker.table.version(), message.clone()));
                } else {
                    received.push(message.clone());
                }
            }
            sent.push(message);
            if random.u8(..6) == 0 {
                in_flight.drain(..).for_each(|(table, message)| _ = fan_out.deliver(table, &message));
            }
            if random.bool() {
                received.extend(taken(&client).into_iter().map(|it| it.0));
            }
        }
    }
    in_flight.into_iter().for_each(|(table, message)| _ = fan_out.deliver(table, &message));
    received.extend(taken(&client).into_iter().map(|it| it.0));
    assert_eq!(fan_out.bytes(), 0);
    received.len() == sent.len() && sent.iter().all(|message| received.contains(message))
}

#[test]
fn each_message_arrives_once_while_subscriptions_change() {
    assert_eq!((0..100).find(|&seed| !delivers_once(seed)), None);
    for mutant in [Mutant::IgnoresRoutingVersion, Mutant::EndsLiveMessagesEarly] {
        plant(Some(mutant));
        assert!(!(0..100).all(delivers_once), "{mutant:?}");
    }
}

#[test]
fn a_change_that_a_full_table_skipped_loses_nothing() {
    let (mut fan_out, client) = (FanOut::new(1 << 20), Subscriber::new(1, 5));
    fan_out.set(&client, "a", Some(at(0)));
    for (qos, version) in [(1, TableVersion(1)), (0, TableVersion(2))] {
        fan_out.begin_change(&client, "a", Some(at(qos)));
        fan_out.finish_change(&client, &"a".into(), None, &(version..=version));
        assert_eq!(fan_out.interest("a"), Some(at(0)));
        fan_out.deliver(version, &published("a", 1, 9));
    }
    assert_eq!(taken(&client).len(), 2);
}

#[test]
fn a_message_is_left_to_the_queue_if_the_version_of_a_change_is_uncertain_or_forgotten() {
    let (mut fan_out, client, long) = (FanOut::new(1 << 20), Subscriber::new(1, 5), "b".repeat(65_000));
    let change = |fan_out: &mut FanOut, filter: &str, qos, first, last| {
        fan_out.begin_change(&client, filter, Some(at(qos)));
        fan_out.finish_change(
            &client,
            &filter.into(),
            Some(at(qos)),
            &(TableVersion(first)..=TableVersion(last)),
        );
    };
    let live_versions = |fan_out: &mut FanOut| {
        let is_live = |version: &u64| {
            fan_out.deliver(TableVersion(*version), &published("a", 1, 9));
            !taken(&client).is_empty()
        };
        (1..10).filter(is_live).collect::<Vec<_>>()
    };
    for (qos, first, last) in [(0, 1, 1), (2, 2, 4), (0, 5, 7), (2, 9, 9)] {
        change(&mut fan_out, "a", qos, first, last);
    }
    assert_eq!(live_versions(&mut fan_out), [1, 7, 8]);
    (10..80).for_each(|version| change(&mut fan_out, &long, (version % 2 == 0).into(), version, version));
    assert!(live_versions(&mut fan_out).is_empty());
}
