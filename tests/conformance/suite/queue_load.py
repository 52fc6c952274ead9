"""Publishers and consumers on every broker of a cluster. They reconnect, and write the history that queue_ledger.py checks."""
import contextlib
import itertools
import random
import threading
import time

from . import amqp
from .cluster import until, wait_for_backlog
from .queue_ledger import DEAD, DELAYED, EXPIRING, Ledger
from .report import Failure, check

SHARED, BACKLOG, DELAY_MS, PREFETCH = "shared", "backlog", 300, 20
# Longer than any fault lasts.
TIMEOUT_S = 120


def body_of(message):
    return f"{message[0]} {message[1]} ".encode() * (3000 if message[1] % 199 == 0 else 1 + message[1] % 20)


class Client(threading.Thread):
    """`rounds` counts the batches that the broker has confirmed or committed."""

    def __init__(self, load, node, queue=None):
        super().__init__(daemon=True, name=f"{queue or 'publisher'} on broker {node.id}")
        self.load, self.node, self.queue, self.record = load, node, queue, load.history.append
        self.rounds, self.is_stopping, self.error, self.last_loss = 0, False, None, None
        self.last_round, self.longest_pause_s = time.monotonic(), 0

    def run(self):
        while not self.is_stopping:
            session = next(self.load.sessions)
            self.record(("open", session, self.node.id, self.queue))
            try:
                with self.node.amqp(timeout_s=TIMEOUT_S) as connection:
                    self.work(session, connection)
                self.record(("close", session))
            except (OSError, amqp.Closed) as error:
                self.last_loss = repr(error)
                self.record(("lost", session, self.last_loss))
                time.sleep(0.2)
            except Exception as error:
                self.error = error
                raise

    def count_round(self):
        now = time.monotonic()
        self.longest_pause_s, self.last_round = max(self.longest_pause_s, now - self.last_round), now
        self.rounds += 1


class Publisher(Client):
    """Never sends a message twice, so each duplicate is the broker's."""

    def work(self, session, connection):
        channel = connection.channel(confirms=True)
        while not self.is_stopping:
            first = channel.published + 1
            try:
                for exchange, key, queues in self.load.routes:
                    message = session, channel.published + 1
                    self.record(("publish", message, queues))
                    headers = {"x-delay": DELAY_MS, "due": time.monotonic() + DELAY_MS / 1000} if exchange == DELAYED else {}
                    channel.publish(key, body_of(message), exchange, delivery_mode=2, headers=headers)
                if channel.wait_confirms():
                    raise ConnectionError("the broker nacked a message")
            finally:
                for number in set(range(first, channel.published + 1)) - channel.unconfirmed - channel.nacked:
                    self.record(("confirm", (session, number)))
            self.count_round()
            time.sleep(random.uniform(0, 0.06))


class Consumer(Client):
    def settle(self, session, channel, count):
        """Answers up to `count` deliveries, and returns how many arrived."""
        for done in range(count):
            try:
                delivery = channel.delivery(timeout_s=0.1)
            except TimeoutError:
                return done
            message = tuple(map(int, delivery.body.split(maxsplit=2)[:2]))
            check(delivery.body == body_of(message), f"a damaged body: {delivery}")
            check(delivery.headers.get("due", 0) <= time.monotonic(), f"a delayed message came early: {delivery}")
            queue, [verdict] = self.queue, random.choices(["ack", "reject", "requeue"], [8, 1, 1])
            if queue == DEAD:
                queue, verdict = f"{DEAD}:{delivery.headers['x-first-death-queue']}", "ack"
            self.record(("deliver", session, (queue, message), delivery.redelivered, verdict))
            if verdict == "ack":
                channel.ack(delivery.tag)
            else:
                channel.reject(delivery.tag, requeue=verdict == "requeue")
        return count


class CommittingConsumer(Consumer):
    """Stays connected, and proves its acks with tx.commit."""

    def work(self, session, connection):
        channel = connection.channel()
        channel.call("tx.select")
        consumer = channel.consume(self.queue, PREFETCH)
        while not self.is_stopping:
            if self.settle(session, channel, random.randint(1, PREFETCH)):
                channel.call("tx.commit")
                self.record(("commit", session))
                self.count_round()
        channel.call("basic.cancel", consumer=consumer)
        self.settle(session, channel, len(channel.inbox))
        channel.call("tx.commit")


class ClosingConsumer(Consumer):
    """Proves its acks by closing its channel, and then opens another."""

    def work(self, session, connection):
        for _ in range(1000):
            channel = connection.channel()
            consumer = channel.consume(self.queue, PREFETCH)
            count = self.settle(session, channel, random.randint(1, 3 * PREFETCH))
            channel.call("basic.cancel", consumer=consumer)
            count += self.settle(session, channel, len(channel.inbox))
            channel.close()
            self.record(("commit", session))
            if count:
                self.count_round()
            if self.is_stopping:
                return


class Load:
    """Each broker has two queues that only its own clients consume, whichever broker leads them. The other queues are shared."""

    def __init__(self, nodes):
        self.nodes, self.history, self.sessions = nodes, [], itertools.count()
        self.publishers, self.consumers = [Publisher(self, node) for node in nodes], []
        for node in nodes:
            self.consumers += [CommittingConsumer(self, node, queue) for queue in (f"quorum-{node.id}", DELAYED, DEAD)]
            self.consumers += [ClosingConsumer(self, node, queue) for queue in (f"classic-{node.id}", SHARED)]
        self.clients = self.publishers + self.consumers
        self.queues = sorted({consumer.queue for consumer in self.consumers} - {DEAD, DELAYED}) + [EXPIRING, BACKLOG]
        self.routes = [("amq.fanout", "", self.queues), (DELAYED, "", [DELAYED]), *(("", queue, [queue]) for queue in self.queues)]

    def __enter__(self):
        with self.nodes[0].amqp(timeout_s=TIMEOUT_S) as connection:
            channel = connection.channel()
            channel.declare(DEAD)
            channel.exchange(DELAYED, "x-delayed-message", {"x-delayed-type": "fanout"})
            for queue in [*self.queues, DELAYED]:
                arguments = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": DEAD}
                if queue.startswith("quorum"):
                    arguments |= {"x-queue-type": "quorum", "x-delivery-limit": -1}
                if queue == EXPIRING:
                    arguments |= {"x-message-ttl": DELAY_MS}
                channel.declare(queue, arguments)
                channel.bind(queue, DELAYED if queue == DELAYED else "amq.fanout")
        for client in self.clients:
            client.start()
        return self

    def __exit__(self, *_):
        for client in self.clients:
            client.is_stopping = True

    def wait_for_progress(self, nodes, others=()):
        """Waits until each client of these brokers, and each of the `others`, has begun and finished a batch."""
        clients = [*self.clients, *others]
        targets = {client: client.rounds + 2 for client in clients if client in others or client.node in nodes}

        def stuck():
            return [f"{client.name} (last error: {client.last_loss})" for client in targets if client.rounds < targets[client]]
        with contextlib.suppress(Failure):
            until("progress", lambda: not stuck() or any(client.error for client in clients), 60, 0.02)
        for client in clients:
            check(not client.error, f"{client.name}: {client.error!r}")
        check(not stuck(), f"no progress for 60 s: {', '.join(stuck())}")

    def drain(self):
        """Stops publishing. The backlog queue gets its first consumer, so its messages have been through all faults and sweeps."""
        self.stop(self.publishers)
        self.consumers.append(ClosingConsumer(self, self.nodes[0], BACKLOG))
        self.consumers[-1].start()

    def judge(self):
        """After `drain`: waits for the last messages, stops the consumers and checks the history. Returns a summary."""
        def is_complete():
            before = [consumer.rounds for consumer in self.consumers]
            time.sleep(0.5)
            is_idle = before == [consumer.rounds for consumer in self.consumers]
            return is_idle and not Ledger(self.history[:]).lost_messages()
        # The verdict below names the messages that are still missing.
        wait_for_backlog(is_complete, lambda: len({event[2] for event in self.history[:] if event[0] == "deliver"}))
        self.stop(self.consumers)
        ledger = Ledger(self.history)
        broken = [f"{len(found)} {rule}, such as {found[:5]}" for rule, found in ledger.violations().items()]
        check(not broken, "\n".join(broken))
        return f"{len(ledger.confirmed)} confirmed copies, {len(ledger.deliveries)} deliveries"

    def stop(self, clients):
        for client in clients:
            client.is_stopping = True
        for client in clients:
            client.join(TIMEOUT_S)
            check(not client.is_alive() and not client.error, f"{client.name} did not finish: {client.error!r}")
