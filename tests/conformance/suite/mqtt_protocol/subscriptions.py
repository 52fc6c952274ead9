"""Filters, subscription options, retained messages and shared subscriptions."""
from ..report import check, check_equal
from .client import case
from .wire import AS_PUBLISHED, NO_LOCAL, NO_RETAINED, RETAINED_IF_NEW

# @ stands for the topic of the case.
NAMES = ["@", "@/", "@/a", "@/A", "@/a/b", "@/a.b", "@//b", "@/*", "@/\ufeffa", "@/é", "@/e\u0301", "/@", "$x/@", "x/@"]
MATCHES = {
    "@/#": NAMES[:11], "@/+": ["@/", "@/a", "@/A", "@/a.b", *NAMES[7:11]], "@/a/#": ["@/a", "@/a/b"], "@/+/b": ["@/a/b", "@//b"],
    "+/@": ["/@", "x/@"], "$x/@/#": ["$x/@"], **{name: [name] for name in ["@", "@/a", "@/a.b", "@/*", "@/é"]},
}


@case(4)
def topic_matching(t):
    """Live messages, queued ones and retained ones are matched by different code."""
    def subscribers(qos):
        return [(text, t.connect().subscribe({text.replace("@", t.topic): qos})) for text in MATCHES]
    early, publisher = subscribers(0) + subscribers(1), t.connect()
    for name in NAMES:
        publisher.publish(name.replace("@", t.topic), "x", retain=True)
    for text, client in early + subscribers(0):
        found = [client.take()["topic"].replace(t.topic, "@") for _ in MATCHES[text]]
        check_equal(sorted(found), sorted(MATCHES[text]), f"the topics that match {text}")
        client.expect_no_more()


@case(5)
def longest_topic(t):
    topic = f"{t.topic}{'/' * 200}".ljust(65535, "x")
    client = t.session().subscribe({topic: 1})
    client.publish(topic, "x", retain=True)
    client.take(topic=topic)
    t.subscriber().take(topic=topic, retain=1)


@case()
def overlapping_subscriptions(t):
    """Mosquitto sends a copy for each subscription of an MQTT 5 client."""
    client = t.connect().subscribe({f"{t.topic}/+": 2, f"{t.topic}/b": 0, f"{t.topic}/c": 1}, subscription_ids=268_435_455)
    client.subscribe({f"{t.topic}/#": 1}, subscription_ids=1)
    t.connect().publish(f"{t.topic}/a", "x", 2)
    copies = [client.take() for _ in range(1 + (t.is_mosquitto and t.is_v5))]
    check_equal(max(copy["qos"] for copy in copies), 2, "the QoS")
    if t.is_v5:
        check_equal(sorted(id for copy in copies for id in copy["subscription_ids"]), [1, 268_435_455], "the identifiers")
    client.expect_no_more()


@case()
def replaced_subscription(t):
    client, publisher = t.connect().subscribe({t.topic: 2}, subscription_ids=5), t.connect()
    publisher.publish(t.topic, "before", retain=True)
    client.subscribe({t.topic: 1})
    check_equal({client.take(payload="before")["retain"] for _ in range(2)}, {0, 1}, "the retain flags")
    publisher.publish(t.topic, "after", 2)
    client.take(payload="after", qos=1, subscription_ids=None)
    client.expect_no_more()


@case()
def unsubscribe(t):
    a, b = f"{t.topic}/a", f"{t.topic}/b"
    client, publisher = t.session().subscribe({a: 2, b: 1}), t.connect()
    publisher.publish(a, "begun", 2)
    begun = client.expect("PUBLISH")
    check_equal(client.unsubscribe(f"{t.topic}/+", a), [0x11, 0] if t.is_v5 else [], "the reason codes")
    check_equal(client.unsubscribe(a), [0x11] if t.is_v5 else [], "the reason codes")
    client.disconnect()
    publisher.publish(a, "unsubscribed")
    publisher.publish(b, "subscribed")
    client = t.session(present=1)
    client.take(id=begun["id"], qos=2, dup=1)
    client.take(payload="subscribed")


@case(5)
def no_local(t):
    client, other = t.subscriber(1 | NO_LOCAL), t.subscriber()
    for qos in range(2):
        client.publish(t.topic, "own", qos)
        other.take(payload="own")
        other.publish(t.topic, "other", qos)
        client.take(payload="other")
        other.take()


@case()
def retained_messages(t):
    live, publisher = t.subscriber(2), t.connect()
    for payload, qos, retain, kept in [("a", 2, 1, "a"), ("b", 1, 0, "a"), ("c", 0, 1, "c"), ("", 1, 1, None)]:
        publisher.publish(t.topic, payload, qos, retain=retain)
        live.take(payload=payload, retain=0)
        publisher.disconnect()
        late, publisher = t.subscriber(1), t.connect()
        if kept:
            late.take(payload=kept, retain=1, qos=int(kept == "a"))
        late.expect_no_more()


@case(5)
def retain_options(t):
    client, publisher = t.connect(), t.connect()
    publisher.publish(t.topic, "old", retain=True)
    client.subscribe({t.topic: RETAINED_IF_NEW}, subscription_ids=3).take(retain=1, subscription_ids=[3])
    client.subscribe({t.topic: RETAINED_IF_NEW}).expect_no_more()
    client = t.subscriber(1 | NO_RETAINED | AS_PUBLISHED)
    for qos, retain in [(0, 1), (0, 0), (1, 1), (1, 0)]:
        publisher.publish(t.topic, "new", qos, retain=retain)
        client.take(payload="new", retain=retain)


@case()
def retained_message_is_resent(t):
    t.connect().publish(t.topic, "x", 2, retain=True)
    first = t.session().subscribe({t.topic: 2}).expect("PUBLISH", qos=2)
    client = t.session(present=1)
    client.take(id=first["id"], dup=1, retain=1, qos=2)
    client.subscribe({t.topic: 1}).take(dup=0, retain=1, qos=1)
    client.disconnect()
    t.session(present=1).expect_no_more()


@case(5)
def many_retained_messages(t):
    publisher, topics = t.connect(), {f"{t.topic}/{number}" for number in range(60)}
    publisher.send(*(t.codec.publish(topic, "x" * 20_000, retain=True) for topic in topics))
    publisher.publish(t.topic, "barrier")
    client = t.subscriber()
    publisher.publish(t.topic, "live")
    check_equal({client.take(retain=1)["topic"] for _ in topics}, topics, "the retained topics")
    client.take(payload="live")


@case()
def shared_subscription(t):
    publisher, shared = t.connect(), f"$share/g/{t.topic}/+"
    publisher.publish(f"{t.topic}/a", "retained", retain=True)
    members = [t.connect().subscribe({shared: 1}, subscription_ids=4) for _ in range(2)]
    other_group = t.connect().subscribe({f"$share/h/{t.topic}/+": 0})
    for payload in "0123":
        publisher.publish(f"{t.topic}/a", payload, 2)
        other_group.take(payload=payload, qos=0)
    found = [member.take(qos=1, subscription_ids=[4] if t.is_v5 else None)["payload"] for member in members * 2]
    check_equal(sorted(found), list("0123"), "the messages of the group")
    members[0].unsubscribe(shared)
    for payload in "45":
        publisher.publish(f"{t.topic}/a", payload, 0)
        members[1].take(payload=payload, qos=0)


@case(5, own=True)
def shared_redelivery(t):
    first, publisher, shared = t.connect(), t.connect(), f"$share/g/{t.topic}"
    first.send(t.codec.subscribe({shared: 2}))
    first.expect("SUBACK", reasons=[1])
    for payload in ("rejected", "unacknowledged"):
        publisher.publish(t.topic, payload)
    rejected = first.expect("PUBLISH")
    check(first.expect("PUBLISH")["id"] != rejected["id"], "a packet id is used twice")
    second = t.session().subscribe({shared: 1})
    first.send(t.codec.ack("PUBACK", rejected["id"], 0x80))
    first.disconnect()
    second.take(payload="unacknowledged")
    second.disconnect()
    publisher.publish(t.topic, "while offline")
    t.session(present=1).take(payload="while offline")
