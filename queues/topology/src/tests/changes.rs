use queue_types::{QueueKind, StoreId};

use super::*;

#[test]
fn replies_equal_those_of_rabbitmq() {
    let mut broker = Broker { vhost: "tv", ..Broker::new("") };
    broker.run("vhost test");
    for line in include_str!("rabbitmq_replies.txt").lines().skip(1) {
        let (request, expected) = line.split_once(" => ").unwrap();
        let error = if request.starts_with("publish") {
            broker.targets(request).err()
        } else {
            broker.ask(request).err()
        };
        let reply = error.map_or("ok".into(), |it| format!("{} {} - {it}", it.kind.code(), it.kind.name()));
        assert_eq!(reply, expected, "{request}");
    }
}

#[test]
fn redeclarations_compare_values_and_write_nothing() {
    let mut broker = Broker::new("queue q x-message-ttl=5; exchange x headers; bind x q - n=1");
    let version = broker.table.version();
    broker.run(
        "queue q x-message-ttl=5L; exchange x headers; bind x q - n=1L; exchange amq.topic topic durable",
    );
    assert_eq!(broker.table.version(), version);
}

#[test]
fn exclusive_queues_are_not_logged_and_end_with_their_owner() {
    let mut broker = Broker::new(
        "queue a exclusive; bind amq.fanout a -; queue b exclusive other; bind amq.fanout b - other",
    );
    assert_eq!(broker.table.gateways().collect::<Vec<_>>(), [owner(0).gateway, owner(1).gateway]);
    assert_eq!(broker.ask("unbind amq.fanout a - other").unwrap_err().kind, ErrorKind::ResourceLocked);
    broker.run("release");
    assert_eq!(broker.reached("publish amq.fanout"), ["b"]);
    broker.change(&Change::CleanUp { lost: vec![owner(1).gateway] }).unwrap();
    assert_eq!(contents(&broker.table), contents(&RoutingTable::default()));
    assert_eq!(broker.log, []);
}

#[test]
fn a_repeated_removal_spares_a_new_queue_of_the_same_name() {
    let mut broker = Broker::new("queue q");
    let removal = parse(&broker.table, "/", "remove q", owner(0));
    broker.run("remove q; queue q");
    assert!(!broker.change(&removal).unwrap().changed);
}

#[test]
fn a_long_chain_of_auto_delete_exchanges_ends_with_its_queue() {
    let mut broker = Broker::new(
        "queue q; exchange unused fanout auto-delete; exchange x0 fanout auto-delete; bind x0 q -",
    );
    for n in 1..400 {
        broker.run(&format!("exchange x{n} fanout auto-delete; bind x{n} x{} - to-exchange", n - 1));
    }
    assert_eq!(broker.reached("publish x399"), ["q"]);
    broker.run("remove q");
    assert_eq!(broker.host().declared_exchanges().map(|it| &*it.name).collect::<Vec<_>>(), ["unused"]);
}

#[test]
fn queues_are_spread_over_the_stores_and_a_deleted_vhost_frees_everything() {
    let (mut broker, mut sizes) = (Broker::new(""), [0; 4]);
    for n in 0..600 {
        broker.run(&format!("queue q{n}; bind amq.topic q{n} a.{n}.#"));
    }
    for target in broker.host().queues().map(|queue| &queue.target) {
        if let Target::Queue(queue) = target
            && let StoreId::Shared(store) = queue.store
        {
            sizes[usize::from(store)] += 1;
        }
    }
    assert_eq!(sizes, [150; 4]);
    broker.run("drop");
    assert_eq!((broker.table.bytes(), broker.table.queues.size()), (0, 0));
}

#[test]
fn a_full_table_refuses_only_growth() {
    let mut broker = Broker::new("queue a; queue b");
    broker.capacity.bytes_max = 1;
    for line in
        ["queue c", "queue c exclusive", "exchange x topic", "bind amq.direct a k", "policy p . 0 expires=1"]
    {
        assert_eq!(broker.ask(line).unwrap_err().kind, ErrorKind::ResourceError, "{line}");
    }
    broker.run("queue a; remove b");
}

#[test]
fn oversized_names_and_arguments_are_refused() {
    let (mut broker, long, huge) = (Broker::new("queue q"), "n".repeat(256), "n".repeat(1 << 16));
    for line in [
        format!("queue {long}"),
        format!("exchange {long} topic"),
        format!("bind amq.topic q {long}"),
        format!("queue a x-dead-letter-exchange={long}"),
        format!("policy p . 0 dead-letter-routing-key={long}"),
        format!("queue a note={huge}"),
        format!("exchange x topic note={huge}"),
        format!("bind amq.topic q k note={huge}"),
        format!("vhost {huge}"),
    ] {
        assert_eq!(broker.ask(&line).unwrap_err().kind, ErrorKind::PreconditionFailed, "{line:.40}");
    }
}

#[test]
fn the_default_queue_type_applies_only_where_it_can() {
    let broker =
        Broker::new("vhost v quorum; queue a durable; queue a durable; queue b; queue c durable exclusive");
    let kinds = ["a", "b", "c"].map(|name| broker.host().queue(name).unwrap().kind);
    assert_eq!(kinds, [QueueKind::Quorum, QueueKind::Classic, QueueKind::Classic]);
}

#[test]
fn stores_learn_of_removals_or_are_told_to_rescan() {
    let mut broker = Broker::new("queue a; queue b; remove a");
    let (since, id) = (broker.table.version(), broker.host().queue("b").unwrap().id);
    broker.run("remove b; queue c");
    assert_eq!(broker.table.removed_since(since), Some(vec![id]));
    for lines in ["policy p . 0 expires=1", "unset p", &"queue d; remove d;".repeat(65)] {
        let since = broker.table.version();
        broker.run(lines);
        assert_eq!(broker.table.removed_since(since), None);
        assert_eq!(broker.table.removed_since(broker.table.version()), Some(Vec::new()));
    }
}

#[test]
fn streams_get_valid_topic_names_that_are_not_internal() {
    assert_eq!(Broker::new("queue s durable x-queue-type=stream").reached("publish - s"), ["topic s"]);
    assert_eq!(&*names::stream_topic("v", "s"), "v.s");
    assert_ne!(names::stream_topic("/", "a:b"), names::stream_topic("/", "a b"));
    for name in ["__queues", "..", "../a", "é", &"n".repeat(255)] {
        let topic = names::stream_topic("/", name);
        assert!(*topic != *name && topic.len() <= 249 && topic.is_ascii() && !topic.contains('/'), "{topic}");
    }
}

#[test]
fn streams_of_different_vhosts_do_not_share_a_topic() {
    let streams = [("/", "a.b.c"), ("a", "b.c"), ("a.b", "c")];
    for first in streams {
        let mut broker = Broker::new("");
        for (vhost, name) in [first].into_iter().chain(streams) {
            broker.vhost = vhost;
            broker.run("vhost test");
            let code = broker
                .ask(&format!("queue {name} durable x-queue-type=stream"))
                .err()
                .map(|it| it.kind.code());
            assert_eq!(code, ((vhost, name) != first).then_some(406), "{name} after {first:?}");
        }
    }
}

#[test]
fn a_stream_cannot_take_the_hashed_topic_of_another() {
    let hashed = names::stream_topic("/", "a:b");
    for [first, second] in [["a:b", &*hashed], [&*hashed, "a:b"]] {
        let declare = |name| format!("queue {name} durable x-queue-type=stream");
        let mut broker = Broker::new(&declare(first));
        assert_eq!(broker.ask(&declare(second)).unwrap_err().kind, ErrorKind::PreconditionFailed);
        broker.run(&format!("remove {first}; {}", declare(second)));
        assert_eq!(&*broker.table.stream_of(&hashed).unwrap().name, second);
    }
}
