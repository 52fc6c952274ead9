"""AMQP cases that a transcript cannot express: timing, volume, and the features that RabbitMQ 4.2 lacks."""
import contextlib
import random
import socket
import time

from . import amqp
from . import amqp_wire as wire
from .cluster import until
from .report import check, check_equal

QUORUM = {"x-queue-type": "quorum"}
TO_DEAD = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}
# Enough messages for several pages of a queue's index.
BACKLOG = 3000
HOUR_MS = 3_600_000


def run(endpoint, case):
    """A case gets a channel in confirm mode, and a function that opens another connection to the same vhost."""
    with endpoint.temporary_vhost() as vhost, endpoint.amqp(vhost) as connection:
        case(connection.channel(confirms=True), lambda: endpoint.amqp(vhost))


def take(channel, queue, count):
    """The bodies, as numbers, of all messages of a queue that should get `count` of them."""
    consumer = channel.consume(queue, no_ack=True)
    numbers = [int(channel.delivery().body) for _ in range(count)]
    channel.call("basic.cancel", consumer=consumer)
    check(not channel.inbox and not channel.get(queue), f"{queue} had more than {count} messages")
    return numbers


def check_sequence(found, expected, what):
    for position, (one, other) in enumerate(zip(found, expected, strict=True)):
        check_equal(one, other, f"{what}, position {position}")


def cancel_and_close_under_load(channel, _connect):
    channel.declare("q")
    for number in range(BACKLOG):
        channel.publish("q", str(number))
    channel.wait_confirms()
    closed = []
    for turn in range(10):
        other = channel.connection.channel()
        other.call("basic.qos", count=300)
        other.send("basic.consume", queue="q", consumer="c")
        check_equal(other.wait("basic.consume-ok", "basic.deliver").name, "basic.consume-ok", "the first reply")
        if turn % 2:
            other.call("basic.cancel", consumer="c")
            other.inbox.clear()
            other.close()
        else:
            other.close()
            other.inbox.clear()
        closed.append(other)
    until("the return of all messages", lambda: channel.depth("q") == BACKLOG, 30)
    check_sequence(take(channel, "q", BACKLOG), range(BACKLOG), "requeued messages")
    check(not any(other.inbox for other in closed), "a delivery followed cancel-ok or close-ok")


def cancelling_a_no_ack_consumer_loses_nothing(channel, _connect):
    channel.declare("q")
    for number in range(BACKLOG):
        channel.publish("q", str(number).ljust(1000))
    channel.wait_confirms()
    channel.call("basic.cancel", consumer=channel.consume("q", no_ack=True))
    early = [int(channel.delivery().body) for _ in range(len(channel.inbox))]
    check_sequence(early + take(channel, "q", BACKLOG - len(early)), range(BACKLOG), "messages")


def a_stalled_consumer_holds_up_no_other(channel, connect):
    for queue in ("stalled", "q"):
        channel.declare(queue)
        channel.bind(queue, "amq.fanout")
    with connect() as stalled:
        stalled.channel().consume("stalled")
        for number in range(200):
            channel.publish("", str(number).ljust(65536), "amq.fanout")
        check_sequence(take(channel, "q", 200), range(200), "messages")
        stalled.abort()
    until("the return of the stalled messages", lambda: channel.depth("stalled") == 200, 30)


def consistent_hash_keeps_keys_together(channel, _connect):
    channel.exchange("x", "x-consistent-hash")
    for queue, weight in (("light", "10"), ("heavy", "40")):
        channel.declare(queue)
        channel.bind(queue, "x", weight)
    for key in list(range(500)) * 2:
        channel.publish(str(key), str(key), "x")
    channel.wait_confirms()
    light, heavy = (take(channel, queue, channel.depth(queue)) for queue in ("light", "heavy"))
    check(len(light + heavy) == 1000 and not set(light) & set(heavy), "each key must go to one queue")
    check(50 < len(light) < 400, f"a fifth of the weight got {len(light)} of 1000 messages")


def priority_is_strict_over_the_backlog(channel, _connect):
    for queue, arguments, default, highest in (("p", {"x-max-priority": 20}, 0, 20), ("q", QUORUM, 4, 31)):
        channel.declare(queue, arguments)
        priorities = random.Random(1).choices([None, *range(40)], [30] + [1] * 40, k=BACKLOG)
        for number, priority in enumerate(priorities):
            channel.publish(queue, str(number), **({} if priority is None else {"priority": priority}))
        channel.wait_confirms()
        ranks = [-min(default if priority is None else priority, highest) for priority in priorities]
        check_sequence(take(channel, queue, BACKLOG), sorted(range(BACKLOG), key=ranks.__getitem__), arguments)


def messages_expire_in_the_middle_of_a_queue(channel, _connect):
    channel.declare("dead")
    channel.declare("q", TO_DEAD)
    for number in range(BACKLOG):
        channel.publish("q", str(number), expiration=str(300 if number % 2 else HOUR_MS))
    check_sequence(sorted(take(channel, "dead", BACKLOG // 2)), range(1, BACKLOG, 2), "expired messages")
    check_equal(channel.depth("q"), BACKLOG // 2, "depth")
    check_sequence(take(channel, "q", BACKLOG // 2), range(0, BACKLOG, 2), "remaining messages")


def delayed_messages_are_never_early(channel, _connect):
    channel.exchange("x", "x-delayed-message", {"x-delayed-type": "topic"})
    channel.declare("q")
    channel.bind("q", "x", "a.*")
    channel.consume("q", no_ack=True)
    channel.publish("b.b", "unroutable", "x", headers={"x-delay": 1})
    delays, sent = [1500, 700, 300, 1, 0, -5], {}
    for delay in [HOUR_MS, *delays]:
        sent[delay] = time.monotonic()
        channel.publish("a.b", str(delay), "x", headers={"x-delay": delay})
    for _ in delays:
        message = channel.delivery()
        waited_ms = (time.monotonic() - sent.pop(int(message.body))) * 1000
        check(waited_ms >= int(message.body), f"{message} arrived after {waited_ms:.1f} ms")
        check_equal((message.exchange, message.routing_key), ("x", "a.b"), "envelope")
    check(not channel.wait_confirms(), "a delayed message was nacked")
    check_equal(amqp.refusal(channel.exchange, "y", "x-delayed-message").code, 406, "code without x-delayed-type")


def a_delayed_message_is_routed_when_it_is_due(channel, _connect):
    channel.exchange("x", "x-delayed-message", {"x-delayed-type": "fanout"})
    channel.declare("q")
    channel.consume("q", no_ack=True)
    # The TTL starts when the message is due.
    channel.publish("", "late", "x", headers={"x-delay": 5000}, expiration="4000")
    channel.bind("q", "x")
    check_equal(channel.delivery().body, b"late", "body")


def retries_back_off(channel, _connect):
    channel.declare("dead")
    retry = {"x-delayed-retry-type": "all", "x-delayed-retry-min": 200, "x-delayed-retry-max": 500}
    channel.declare("q", {**QUORUM, **TO_DEAD, **retry, "x-delivery-limit": 3})
    channel.publish("q", "1")
    channel.consume("q", prefetch=1)
    message = channel.delivery()
    for backoff_s in (0.2, 0.4, 0.5):
        rejected = time.monotonic()
        channel.reject(message.tag, requeue=True)
        message = channel.delivery()
        waited_s = time.monotonic() - rejected
        check(message.redelivered and waited_s >= backoff_s, f"{message} after {waited_s:.4f} s instead of {backoff_s} s")
    channel.reject(message.tag, requeue=True)
    check_equal(take(channel, "dead", 1), [1], "dead letters")


def a_retry_blocks_no_other_message(channel, _connect):
    channel.declare("q", {**QUORUM, "x-delayed-retry-type": "all", "x-delayed-retry-min": HOUR_MS})
    channel.publish("q", "1")
    channel.reject(channel.get("q", no_ack=False).tag, requeue=True)
    channel.publish("q", "2")
    check_equal(take(channel, "q", 1), [2], "messages")


def dead_letters_wait_for_a_full_target(channel, _connect):
    channel.declare("dead", {"x-max-length": 1, "x-overflow": "reject-publish"})
    channel.declare("q", {**TO_DEAD, "x-message-ttl": 0})
    for number in range(3):
        channel.publish("q", str(number))
    until("the first dead letter", lambda: channel.depth("dead"), 30)
    time.sleep(0.3)
    check_equal(sorted(take(channel, "dead", 3)), [0, 1, 2], "dead letters")


def dead_letters_wait_for_a_binding(channel, _connect):
    strategy = {"x-dead-letter-strategy": "at-least-once", "x-overflow": "reject-publish"}
    channel.declare("q", {**QUORUM, **strategy, "x-dead-letter-exchange": "x", "x-message-ttl": 0})
    channel.publish("q", "1")
    channel.wait_confirms()
    channel.exchange("x", "fanout")
    channel.declare("dead")
    time.sleep(0.3)
    channel.bind("dead", "x")
    check_equal(take(channel, "dead", 1), [1], "dead letters")


def a_consumer_times_out(channel, _connect):
    channel.declare("q", {"x-consumer-timeout": 1000})
    channel.publish("q", "1")
    slow, started = channel.connection.channel(), time.monotonic()
    slow.consume("q")
    slow.delivery()
    check_equal(amqp.refusal(slow.delivery).code, 406, "code")
    check(time.monotonic() - started >= 1, "the timeout came early")
    check_equal(take(channel, "q", 1), [1], "requeued messages")


def patterns_do_not_backtrack(channel, _connect):
    """A backtracking matcher would not finish these."""
    channel.declare("q")
    for pattern in ("#." * 127 + "z", "#.a." * 60 + "z", "#.*." * 60 + "z"):
        channel.bind("q", "amq.topic", pattern)
    channel.publish("a." * 127 + "y", "1", "amq.topic")
    channel.publish("a." * 127 + "z", "2", "amq.topic")
    check_equal(take(channel, "q", 1), [2], "messages")


def damaged_frames_harm_no_other_client(channel, connect):
    channel.declare("bystander")
    channel.publish("bystander", "1")
    table = {"x-max-length": 5, "CC": ["a"], "x-death": [{"count": 1}]}
    frames = b"".join([
        wire.method_frame(1, "channel.open"), wire.method_frame(1, "queue.declare", queue="q", exclusive=True, arguments=table),
        wire.method_frame(1, "basic.consume", queue="q", arguments={"x-priority": 1}),
        channel.connection.message(1, "q", "body", headers=table, expiration="100", priority=1),
        wire.method_frame(1, "basic.nack", multiple=True),
    ])
    chance = random.Random(1)
    for _ in range(100):
        damaged = bytearray(frames)
        damaged[chance.randrange(len(damaged))] = chance.choice([0, 1, 127, 255, chance.randrange(256)])
        with contextlib.closing(connect().socket) as client, contextlib.suppress(ConnectionError):
            client.sendall(damaged)
            with contextlib.suppress(OSError):
                client.shutdown(socket.SHUT_WR)
            while client.recv(1 << 16):
                pass
    check_equal(take(channel, "bystander", 1), [1], "messages")


COMMON = [cancel_and_close_under_load, cancelling_a_no_ack_consumer_loses_nothing, a_stalled_consumer_holds_up_no_other,
          consistent_hash_keeps_keys_together]
MILLRACE_ONLY = [
    priority_is_strict_over_the_backlog, messages_expire_in_the_middle_of_a_queue, delayed_messages_are_never_early,
    a_delayed_message_is_routed_when_it_is_due, retries_back_off, a_retry_blocks_no_other_message,
    dead_letters_wait_for_a_full_target, dead_letters_wait_for_a_binding, a_consumer_times_out, patterns_do_not_backtrack,
    damaged_frames_harm_no_other_client,
]
