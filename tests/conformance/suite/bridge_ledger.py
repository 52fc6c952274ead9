"""Checks the history that the clients of bridge_load.py write. Times are seconds of the wall clock, which the brokers share."""
import collections
import dataclasses

SESSION, SLEEPER, WORKERS, LATECOMERS = "session", "sleeper", "workers", "latecomers"
EVENTS, SCHEDULE, DUE, JOBS, DEAD = "events", "schedule", "due", "jobs", "dlq.jobs"
MQTT = "mqtt"
# Where the messages of each source arrive.
ROUTES = {MQTT: {SESSION, SLEEPER, EVENTS}, EVENTS: {SESSION, SLEEPER, EVENTS}, SCHEDULE: {DUE}, JOBS: {WORKERS, LATECOMERS, DEAD}}
TOPICS = {EVENTS, DUE, DEAD}
# Brokers count whole milliseconds, and round a due time and an expiry up.
ROUNDING_S = 0.002


@dataclasses.dataclass
class Message:
    """`released` is the earliest time at which a broker may deliver it, and None in an open or aborted transaction."""
    number: int
    source: str
    sent: float
    delay_ms: int
    ttl_ms: int
    released: float | None = None
    confirmed: float | None = None

    @property
    def is_rejected(self):
        return self.source == JOBS and self.number % 5 == 0

    def is_owed_to(self, sink):
        if sink == DEAD:
            return self.is_rejected
        return not self.ttl_ms or sink == DUE

    def has_expired(self, asked):
        start = self.confirmed if self.source == MQTT else self.sent
        return self.ttl_ms and start and max(asked, self.released or 0) > start + (self.delay_ms + self.ttl_ms) / 1000 + ROUNDING_S


# The broker cannot have begun the delivery before `asked`. It is None where the TTL does not apply.
Arrival = collections.namedtuple("Arrival", "sink number at asked may_repeat")


def violations(messages, arrivals):
    """The broken rules, each with its cases. `messages` are by number."""
    found, copies = collections.defaultdict(list), collections.Counter()
    for arrival in arrivals:
        message, sink = messages[arrival.number], arrival.sink
        copies[sink, message.number] += not arrival.may_repeat
        rules = {
            "misrouted": sink not in ROUTES[message.source],
            "duplicated": copies[sink, message.number] > 1,
            "uncommitted": message.released is None or arrival.at < message.released,
            "early": sink != message.source and arrival.at < message.sent + message.delay_ms / 1000,
            "expired": arrival.asked is not None and message.has_expired(arrival.asked),
            "dead without a cause": sink == DEAD and not (message.is_rejected or message.ttl_ms),
        }
        for rule in filter(rules.get, rules):
            found[rule].append((arrival, message))
    for message in list(messages.values()):
        for sink in ROUTES[message.source]:
            if message.confirmed and message.is_owed_to(sink) and (sink, message.number) not in copies:
                found["lost"].append((sink, message))
    return dict(found)


def doctored(messages, arrivals):
    """Yields each rule with a history that breaks it."""
    first = next(it for it in arrivals if it.sink == DUE and messages[it.number].confirmed)
    message = messages[first.number]

    def changed(**fields):
        return {**messages, message.number: dataclasses.replace(message, **fields)}
    yield "lost", messages, [it for it in arrivals if it is not first]
    yield "duplicated", messages, [first, first]
    yield "misrouted", messages, [first._replace(sink=SESSION)]
    yield "uncommitted", changed(released=None), [first]
    yield "early", changed(sent=first.at, delay_ms=1), [first]
    yield "expired", changed(ttl_ms=1), [first._replace(asked=first.at + 0.01)]
    yield "dead without a cause", changed(ttl_ms=0), [first._replace(sink=DEAD)]
