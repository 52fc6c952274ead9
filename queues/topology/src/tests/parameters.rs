//! Runtime parameters survive restarts, are charged for their memory, and are never taken for policies.

use super::*;

fn put(broker: &mut Broker, name: &str, value: &str) -> Result<Applied, Error> {
    broker.change(&Change::put_parameter(broker.vhost.into(), VhostLimit::COMPONENT, name, value.into()))
}

fn delete(broker: &mut Broker, name: &str) -> bool {
    broker
        .change(&Change::delete_parameter(broker.vhost.into(), VhostLimit::COMPONENT, name))
        .unwrap()
        .changed
}

fn replay(records: impl IntoIterator<Item = Record>) -> RoutingTable {
    let mut table = RoutingTable::default();
    for (key, value) in records.into_iter().map(|it| it.to_log()) {
        table.apply(Record::from_log(&key, value.as_deref()).unwrap());
    }
    table
}

#[test]
fn the_log_and_a_snapshot_restore_them() {
    let broker = &mut Broker::new("policy a . 0 max-length=1 operator");
    for (name, value, changes) in
        [("a", "1", true), ("a", "1", false), ("a", "2", true), ("b\0c", "3", true), ("d", "4", true)]
    {
        assert_eq!(put(broker, name, value).unwrap().changed, changes);
    }
    assert_eq!([delete(broker, "d"), delete(broker, "d")], [true, false]);
    for table in [replay(broker.log.clone()), replay(broker.table.records())] {
        let host = table.vhost("/").unwrap();
        assert_eq!(
            Vec::from_iter(host.parameters().map(|it| (&*it.name, &*it.value))),
            [("a", "2"), ("b\0c", "3")]
        );
        assert_eq!((host.policies(PolicyKind::Operator).count(), table.bytes()), (1, broker.table.bytes()));
    }
}

#[test]
fn deleting_a_vhost_logs_a_tombstone_for_each() {
    let broker = &mut Broker { vhost: "v", ..Broker::new("") };
    let empty = broker.table.bytes();
    broker.run("vhost v");
    for number in 0..4096 {
        put(broker, &number.to_string(), "1").unwrap();
    }
    assert_eq!(put(broker, "more", "1").unwrap_err().kind, ErrorKind::ResourceError);
    broker.run("drop");
    assert_eq!(broker.log.iter().filter(|it| matches!(it, Record::Remove(Key::Policy(..)))).count(), 4096);
    assert_eq!([broker.table.bytes(), replay(broker.log.clone()).bytes()], [empty; 2]);
    assert!(put(broker, "late", "1").is_err());
}

#[test]
fn their_memory_is_charged_and_limited() {
    let broker = &mut Broker::new("");
    let empty = broker.table.bytes();
    assert!(put(broker, "a", &"x".repeat(70_000)).is_err() && put(broker, "", "1").is_err());
    broker.capacity.bytes_max = empty + 15_000;
    put(broker, "a", &"x".repeat(10_000)).unwrap();
    assert_eq!(put(broker, "b", &"x".repeat(10_000)).unwrap_err().kind, ErrorKind::ResourceError);
    put(broker, "a", &"y".repeat(11_000)).unwrap();
    assert!(delete(broker, "a"));
    assert_eq!(broker.table.bytes(), empty);
}

#[test]
fn the_stored_form_is_not_a_valid_policy() {
    let Change::PutPolicy { kind, name, spec, .. } = Change::put_parameter("/".into(), "a", "b", "1".into())
    else {
        panic!("it is stored as a policy")
    };
    assert!(Policy::check(kind, &name, &spec).is_err());
    assert!(Broker::new("").ask(&format!("policy {name} . 0 max-length=1 operator")).is_err());
}

#[test]
fn the_queue_limit_refuses_only_new_queues() {
    let broker = &mut Broker::new("queue a");
    put(broker, "limits", r#"{"max-queues": 2}"#).unwrap();
    broker.run("queue b exclusive; queue a");
    assert_eq!(
        broker.ask("queue c").unwrap_err().text,
        "cannot declare queue 'c': queue limit in vhost '/' (2) is reached"
    );
    broker.run("release; queue c");
    put(broker, "limits", r#"{"max-queues": -1}"#).unwrap();
    broker.run("queue d");
    put(broker, "limits", r#"{"max-queues": 1}"#).unwrap();
    assert_eq!(replay(broker.log.clone()).vhost("/").unwrap().limit(VhostLimit::Queues), Some(1));
    assert!(delete(broker, "limits"));
    broker.run("queue e");
}
