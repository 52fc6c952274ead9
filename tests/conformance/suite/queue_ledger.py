"""Checks the history of publishers and consumers that ran through faults.

A history is a list of events in the order in which the clients observed them. A client records a request before it sends it,
and a reply after it has arrived. A copy is (queue, message), and a message is (publisher's session, number).

  ("fault", nodes), ("healed",)
  ("open", session, node, queue)         a connection; the queue is None for a publisher
  ("publish", message, queues), ("confirm", message)
  ("deliver", session, copy, redelivered, verdict)    the consumer answers with "ack", "reject" or "requeue"
  ("commit", session)                    tx.commit-ok or close-ok, which covers the session's earlier verdicts
  ("close", session), ("lost", session, reason)
"""
import collections
import dataclasses
import itertools
import math

# The queue of all dead letters, a queue whose messages all expire, and one that a delayed exchange feeds.
DEAD, EXPIRING, DELAYED = "dead", "expiring", "delayed"


def dead_letter(copy):
    return f"{DEAD}:{copy[0]}", copy[1]


@dataclasses.dataclass
class Session:
    node: int
    queue: str | None
    opened: int
    # The position of the first fault of its node.
    disturbed: float
    ended: float = math.inf
    loss: str | None = None
    # The first recovery after its end. Until then, a queue may not know that this consumer is gone.
    released: float = math.inf
    uncommitted: list = dataclasses.field(default_factory=list)


@dataclasses.dataclass
class Delivery:
    position: int
    session: Session
    copy: tuple
    redelivered: bool
    verdict: str
    committed: float = math.inf

    @property
    def is_final(self):
        return self.verdict != "requeue" and self.committed < math.inf


class Ledger:
    def __init__(self, history):
        self.sessions, self.published, self.confirmed, self.faulted = {}, {}, [], ()
        self.deliveries, self.by_copy = [], {}
        for position, event in enumerate(history):
            self.add(position, event)

    def add(self, position, event):
        match event:
            case ("fault", nodes):
                self.faulted = nodes
                for session in self.sessions.values():
                    if session.node in nodes and session.ended > position:
                        session.disturbed = min(session.disturbed, position)
            case ("healed",):
                self.faulted = ()
                for session in self.sessions.values():
                    if session.ended < position:
                        session.released = min(session.released, position)
            case ("open", name, node, queue):
                self.sessions[name] = Session(node, queue, position, position if node in self.faulted else math.inf)
            case ("publish", message, queues):
                self.published[message] = position, queues
            case ("confirm", message):
                self.confirmed += [(queue, message) for queue in self.published[message][1]]
            case ("deliver", name, copy, redelivered, verdict):
                delivery = Delivery(position, self.sessions[name], copy, redelivered, verdict)
                for each in (self.deliveries, self.by_copy.setdefault(copy, []), delivery.session.uncommitted):
                    each.append(delivery)
            case ("commit", name):
                while self.sessions[name].uncommitted:
                    self.sessions[name].uncommitted.pop().committed = position
            case ("close", name):
                self.sessions[name].ended = position
            case ("lost", name, reason):
                self.sessions[name].ended, self.sessions[name].loss = position, reason
            case _:
                raise ValueError(f"unknown event {event}")

    def verdicts(self, copy):
        return {delivery.verdict for delivery in self.by_copy.get(copy, [])}

    def lost_messages(self):
        """A delivery is not enough: the message must come back until a consumer acknowledges it or its dead letter."""
        return [copy for copy in self.confirmed if "ack" not in self.verdicts(copy) | self.verdicts(dead_letter(copy))]

    def unknown_messages(self):
        return [(queue, message) for queue, message in self.by_copy
                if queue.removeprefix(f"{DEAD}:") not in self.published.get(message, (0, ()))[1]]

    def deliveries_after_a_committed_ack(self):
        for copy, deliveries in self.by_copy.items():
            final = [delivery.committed for delivery in deliveries if delivery.is_final]
            # A stopped broker may later send an old delivery on a connection that it then has to drop.
            late = [delivery for delivery in deliveries if final and delivery.position > final[0]
                    and not (delivery.session.loss and delivery.session.disturbed < final[0] and delivery.committed == math.inf)]
            if len(final) > 1 or late:
                yield copy

    def duplicates(self):
        return [copy for copy, deliveries in self.by_copy.items() if sum(not each.redelivered for each in deliveries) > 1]

    def wrong_dead_letters(self):
        for queue, message in self.by_copy:
            origin = queue.removeprefix(f"{DEAD}:")
            if origin not in (queue, EXPIRING):
                is_acked = any(each.is_final and each.verdict == "ack" for each in self.by_copy.get((origin, message), []))
                if is_acked or "reject" not in self.verdicts((origin, message)):
                    yield queue, message

    def messages_out_of_order(self):
        last = {}
        for delivery in self.deliveries:
            queue, (publisher, number) = delivery.copy
            if not delivery.redelivered and delivery.session.queue not in (DEAD, DELAYED):
                if number < last.get(key := (delivery.session.opened, queue, publisher), 0):
                    yield delivery.copy
                last[key] = number

    def needless_redeliveries(self):
        """A redelivery needs a requeue, or a consumer of that queue that went away while the message existed."""
        gone = collections.defaultdict(list)
        for session in self.sessions.values():
            if session.loss:
                gone[session.queue].append(session)
        for copy, deliveries in self.by_copy.items():
            if sum(each.redelivered for each in deliveries) > sum(each.verdict == "requeue" for each in deliveries):
                published, last = self.published.get(copy[1], (0,))[0], deliveries[-1]
                if not any(each.disturbed < last.position and published < each.released for each in gone[last.session.queue]):
                    yield copy

    def connections_lost_without_a_fault(self):
        return [(f"broker {session.node}", session.queue, session.loss) for session in self.sessions.values()
                if session.loss and session.disturbed == math.inf]

    def violations(self):
        """The offenders of each rule that is broken."""
        rules = [self.lost_messages, self.unknown_messages, self.deliveries_after_a_committed_ack, self.duplicates,
                 self.wrong_dead_letters, self.messages_out_of_order, self.needless_redeliveries,
                 self.connections_lost_without_a_fault]
        return {rule.__name__.replace("_", " "): found for rule in rules if (found := list(rule()))}


def excerpt(history, count):
    """The history of only the first `count` messages. It is valid if the whole history is."""
    kept = set(itertools.islice((event[1] for event in history if event[0] == "publish"), count))

    def is_kept(event):
        match event:
            case ("publish" | "confirm", message, *_) | ("deliver", _, (_, message), *_):
                return message in kept
        return True
    return list(filter(is_kept, history))


def doctored(history):
    """Yields a rule's name and a change of a valid history that breaks it. The changes are made before the first fault."""
    ledger = Ledger(history)
    calm = next(position for position, event in enumerate(history) if event[0] == "fault")
    confirmed = set(ledger.confirmed)
    plain = [each for each, *more in ledger.by_copy.values()
             if not more and each.committed < calm and each.copy in confirmed and each.copy[0] != DELAYED]
    acked = next(each for each in plain if each.verdict == "ack")
    rejected = next(each for each in ledger.deliveries if ledger.verdicts(each.copy) == {"reject"} and each.copy in confirmed)
    _, session, (queue, message), *_ = event = history[acked.position]

    def instead(*events):
        return [*history[:acked.position], *events, *history[acked.position + 1:]]
    yield "lost messages", instead()
    yield "lost messages", [each for each in history if dead_letter(rejected.copy) not in each]
    yield "duplicates", instead(event, event)
    yield "unknown messages", instead(event, ("deliver", session, (queue, (-1, 1)), False, "ack"))
    yield "wrong dead letters", instead(event, ("deliver", session, dead_letter(acked.copy), False, "ack"))
    yield "messages out of order", instead(("deliver", session, (queue, (message[0], message[1] + 1)), False, "ack"), event)
    yield "needless redeliveries", instead(("deliver", session, acked.copy, True, "ack"))
    yield "connections lost without a fault", instead(event, ("open", -1, 1, queue), ("lost", -1, "reset"))
    yield "deliveries after a committed ack", [*history, ("open", -1, 1, queue), ("deliver", -1, acked.copy, True, "ack")]
