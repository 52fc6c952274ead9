use fastrand::Rng;

use super::*;

fn words(key: &str) -> Vec<&str> {
    if key.is_empty() { Vec::new() } else { key.split('.').collect() }
}

fn pattern_matches(pattern: &[&str], key: &[&str]) -> bool {
    match (pattern, key) {
        (["#", rest @ ..], _) => (0..=key.len()).any(|skip| pattern_matches(rest, &key[skip..])),
        ([word, rest @ ..], [first, others @ ..]) => {
            (*word == "*" || word == first) && pattern_matches(rest, others)
        }
        _ => pattern.is_empty() && key.is_empty(),
    }
}

/// Route by trying every binding.
fn oracle(host: &Vhost, name: &str, keys: &[&str], reached: &mut BTreeSet<Destination>) {
    let Some(exchange) = host.exchange(name) else { return };
    if !reached.insert(Destination::Exchange(name.into())) {
        return;
    }
    let matches = |binding: &&Binding| match &*exchange.spec.kind {
        "direct" => keys.contains(&&*binding.key),
        "topic" => keys.iter().any(|key| pattern_matches(&words(&binding.key), &words(key))),
        _ => true,
    };
    let matched: Vec<_> =
        host.bindings().filter(|binding| *binding.source == *name).filter(matches).collect();
    if let Some(alternate) = exchange.spec.arguments.get("alternate-exchange").filter(|_| matched.is_empty())
    {
        oracle(host, alternate.as_str().unwrap(), keys, reached);
    }
    for binding in matched {
        match &binding.destination {
            Destination::Exchange(next) => oracle(host, next, keys, reached),
            queue => drop(reached.insert(queue.clone())),
        }
    }
}

fn key(random: &mut Rng) -> String {
    (0..random.usize(..5)).map(|_| pick(random, &["a", "a", "b", "", "*", "#"])).collect::<Vec<_>>().join(".")
}

#[test]
fn routing_equals_a_naive_search() {
    let mut deliveries = 0;
    for seed in 0..20 {
        let (random, mut broker) = (&mut Rng::with_seed(seed), Broker::new(""));
        for _ in 0..400 {
            let (x, y, q) = (random.u8(..4), random.u8(..6), random.u8(..12));
            let kind = pick(random, &["topic", "topic", "topic", "direct", "fanout"]);
            let _may_be_refused = broker.ask(&match random.u8(..100) {
                0 => format!("delete x{x}"),
                1..5 => format!("remove q{q}"),
                5..15 => format!("exchange x{x} {kind} alternate-exchange=x{y}"),
                15..30 => format!("queue q{q}"),
                30..35 => format!("bind x{x} x{y} {} to-exchange", key(random)),
                35..45 => format!("unbind x{x} q{q} {}", key(random)),
                _ => format!("bind x{x} q{q} {}", key(random)),
            });
            let (first, copy, mut reached) = (key(random), key(random), BTreeSet::new());
            let header = pick(random, &["CC", "BCC", "cc", "cc"]);
            oracle(
                broker.host(),
                &format!("x{x}"),
                &[&first, if header == "cc" { &first } else { &copy }],
                &mut reached,
            );
            if !reached.is_empty() {
                let queues: Vec<_> =
                    reached.iter().map(|it| &**it.name()).filter(|it| it.starts_with('q')).collect();
                assert_eq!(
                    broker.reached(&format!("publish x{x} {first} {header}=[{copy}]")),
                    queues,
                    "seed {seed}"
                );
                deliveries += queues.len();
            }
        }
    }
    assert!(deliveries > 10_000, "{deliveries}");
}

#[test]
fn patterns_with_many_wildcards_do_not_backtrack() {
    let mut broker = Broker::new("queue q");
    for unit in ["#.#.", "#.a.", "#.*."] {
        broker.run(&format!("bind amq.topic q {}b", unit.repeat(63)));
    }
    assert!(broker.reached(&format!("publish amq.topic {}c", "a.".repeat(127))).is_empty());
    assert_eq!(broker.reached(&format!("publish amq.topic {}b", "a.".repeat(127))), ["q"]);
}

#[test]
fn a_large_cycle_of_exchanges_delivers_once() {
    let mut broker = Broker::new("queue q");
    (0..100).for_each(|n| broker.run(&format!("exchange x{n} fanout; bind x{n} q -")));
    for n in 0..100 {
        broker.run(&format!("bind x{n} x{0} - to-exchange; bind x{0} x{n} - to-exchange", (n + 1) % 100));
    }
    assert_eq!(broker.reached("publish x0"), ["q"]);
}

#[test]
fn headers_match_in_all_four_modes() {
    let mut broker = Broker::new("queue present; bind amq.match present - b=void");
    for mode in ["all", "any", "all-with-x", "any-with-x"] {
        broker.run(&format!("queue {mode}; bind amq.match {mode} - x-match={mode} a=1 b=two x-c=3"));
    }
    for (headers, queues) in [
        ("", ""),
        ("a=1L", "any any-with-x"),
        ("a=2 b=1", "present"),
        ("x-c=3", "any-with-x"),
        ("a=1 b=two", "all any any-with-x present"),
        ("a=1 b=two x-c=3 d=4", "all all-with-x any any-with-x present"),
    ] {
        // Large headers are matched through an index.
        for padding in [String::new(), "p".repeat(20_000)] {
            let reached = broker.reached(&format!("publish amq.match - padding={padding} {headers}"));
            assert_eq!(reached.join(" "), queues, "{headers}");
        }
    }
}

#[test]
fn consistent_hashing_follows_weights_and_moves_few_keys() {
    for (argument, prefix) in [("", ""), ("hash-header=h", "same h=")] {
        let mut broker = Broker::new(&format!(
            "exchange x x-consistent-hash {argument}; queue a; queue b; queue c; bind x a 1; bind x b 3"
        ));
        let route = |broker: &Broker| -> Vec<_> {
            (0..2000).map(|key| broker.reached(&format!("publish x {prefix}{key}")).concat()).collect()
        };
        let before = route(&broker);
        assert!((420..580).contains(&before.iter().filter(|queue| *queue == "a").count()));
        broker.run("bind x c 4");
        let after = route(&broker);
        assert!((900..1100).contains(&after.iter().filter(|queue| *queue == "c").count()));
        assert!(before.iter().zip(&after).all(|(before, after)| before == after || after == "c"));
    }
}

#[test]
fn a_delayed_exchange_holds_a_message_until_it_is_due() {
    let mut broker = Broker::new(
        "exchange d x-delayed-message x-delayed-type=direct; queue late; bind d late k;
         queue now; bind amq.fanout now -; bind amq.fanout d - to-exchange",
    );
    assert_eq!(broker.reached("publish d k x-delay=-5"), ["late"]);
    assert_eq!(broker.reached("publish amq.fanout k x-delay=5"), ["d+5", "now"]);
    assert!(broker.targets(&format!("publish d k x-delay={}", DELAY_MS_MAX + 1)).is_err());
    let mut due = Vec::new();
    assert!(broker.table.route("/", &message("publish amq.fanout k x-delay=5"), Some("d"), &mut due));
    assert_eq!(due, [broker.table.find("/", "late").unwrap()]);
    let hidden = broker.host().exchange("d").unwrap().delay_queue.unwrap();
    broker.run("delete d");
    assert_eq!(broker.table.queue(hidden.id), None);
}

#[test]
fn a_policy_can_name_the_alternate_exchange() {
    let broker = Broker::new(
        "exchange x direct; queue q; bind amq.fanout q -; policy p .* 0 alternate-exchange=amq.fanout",
    );
    assert_eq!(broker.reached("publish x k"), ["q"]);
    assert!(broker.reached("publish - k").is_empty());
}

#[test]
fn the_default_exchange_reaches_queues_and_reply_consumers_of_its_vhost() {
    let broker = Broker::new("queue a; queue b");
    assert_eq!(broker.reached("publish - a CC=[b,a,missing,1]"), ["a", "b"]);
    assert!(broker.targets(&format!("publish - a CC=[{}]", "b,".repeat(4096))).is_err());
    let (name, queue) = names::reply_to("/", owner(2).gateway, 9);
    assert!(names::is_reply_to(queue.id));
    assert_eq!(broker.targets(&format!("publish - {name}")), Ok(vec![Target::Queue(queue)]));
    assert_eq!(names::decode("other", name.as_bytes()), None);
    assert_eq!(names::decode("/", format!("{name}AAAA").as_bytes()), None);
    assert!((0..name.len()).all(|end| names::decode("/", &name.as_bytes()[..end]).is_none()));
}

#[test]
fn many_keys_visit_a_binding_once_and_their_work_is_limited() {
    let keys: Vec<_> = (0..4000).map(|n| format!("k{n}")).collect();
    let line = format!("publish amq.topic k CC=[{}]", keys.join(","));
    let mut broker = Broker::new("queue q; bind amq.topic q #");
    let (sent, mut visits) = (message(&line), 0);
    let envelope = sent.parts().0;
    let routed = routed::Routed::new(&envelope, sent.properties().headers.unwrap(), false, usize::MAX);
    broker.host().exchange("amq.topic").unwrap().visit(&routed, |_| visits += 1);
    assert_eq!(visits, 1);
    assert_eq!(broker.reached(&line), ["q"]);

    (0..130).for_each(|n| broker.run(&format!("exchange x{n} direct; bind amq.topic x{n} # to-exchange")));
    assert_eq!(broker.targets(&line).unwrap_err().kind, ErrorKind::PreconditionFailed);
    assert_eq!(broker.reached("publish amq.topic k CC=[a,b]"), ["q"]);
}
