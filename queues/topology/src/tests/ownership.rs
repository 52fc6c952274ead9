use std::collections::BTreeMap;

use super::*;

const ROUTES: &str =
    "exchange x direct alternate-exchange=y; queue q durable x-dead-letter-exchange=y; bind x q k;
                      policy p . 1 dead-letter-exchange=y";

fn makers(broker: &Broker) -> Vec<String> {
    broker.host().owned_routes().map(|route| route.makers.iter().map(|it| &*it.user).collect()).collect()
}

#[test]
fn a_user_who_repeats_a_route_joins_its_makers() {
    let mut broker = Broker::new("bind amq.direct amq.topic old to-exchange");
    for (user, replaces, expected) in [
        ("a", None, "a"),
        ("b", None, "a"),
        ("b", Some(&[][..]), "ab"),
        ("a", Some(&[]), "ab"),
        ("c", Some(&["a"]), "bc"),
    ] {
        broker.author = author(user, replaces);
        broker.run(ROUTES);
        broker.run("bind amq.direct amq.topic old to-exchange");
        assert_eq!(makers(&broker), [expected; 4]);
        assert_eq!(broker.host().route_ids().count(), 5, "the earlier binding has no maker");
    }
    for user in 0..20 {
        broker.author = author(&user.to_string(), Some(&[]));
        broker.run(ROUTES);
    }
    assert_eq!(makers(&broker), ["bc012345"; 4]);
}

#[test]
fn a_maker_leaves_the_table_and_the_log_with_its_route() {
    for ending in ["unbind x q k; remove q; delete x; unset p", "delete x; remove q; policy p . 1 expires=9"]
    {
        let mut broker = Broker::new("");
        broker.author = author("ann", None);
        broker.run(ROUTES);
        broker.run(ending);
        assert!(makers(&broker).is_empty());
        let compacted: BTreeMap<_, _> = broker.log.iter().map(Record::to_log).collect();
        let live = compacted.iter().map(|(key, value)| Record::from_log(key, value.as_deref()).unwrap());
        assert_eq!(live.filter_map(|record| OwnedRoute::of(&record)).count(), 0);
        broker.run("unset p");
        assert_eq!(broker.table.bytes, Broker::new("").table.bytes);
    }
}

#[test]
fn the_maker_of_a_route_that_ends_with_its_connection_is_not_stored() {
    let mut broker = Broker::new("");
    broker.author = author("ann", None);
    broker.run("queue q exclusive x-dead-letter-exchange=y; bind amq.topic q k");
    assert_eq!(makers(&broker), ["ann"; 2]);
    assert!(broker.log.iter().all(|record| OwnedRoute::of(record).is_none()));
    broker.run("release");
    assert!(makers(&broker).is_empty());
}

#[test]
fn earlier_releases_refuse_the_record_of_a_maker_as_a_policy() {
    let mut broker = Broker::new("queue q durable");
    broker.author = author("ann", None);
    broker.run("bind amq.topic q k");
    let stored = broker.log.iter().find(|record| OwnedRoute::of(record).is_some());
    let Some(Record::Policy { kind, spec, .. }) = stored.cloned() else { panic!("{stored:?}") };
    assert!(Policy::new(kind, "name".into(), spec).is_err());
}
