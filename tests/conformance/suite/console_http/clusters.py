"""A second broker that cannot serve the console's requests."""
import contextlib
import signal

from ..broker import Broker
from ..cluster import until
from ..console.sites import SETTINGS, Single
from ..report import check, check_equal
from .visitor import Visitor, started


class OtherBroker(Broker):
    executable = None

    def command(self):
        own, *arguments = super().command()
        return [self.executable or own, *arguments]


@contextlib.contextmanager
def pair(settings=None, executable=None):
    """Yields a visitor of broker 1, and broker 2. Each leads one partition of the topic `t`."""
    with contextlib.ExitStack() as cleanup:
        site = started(cleanup, Single(settings))
        other = OtherBroker(site.home / "other", {**SETTINGS, "node.id": 2})
        other.executable = executable
        other.arguments += ["--join", site.bootstrap]
        cleanup.callback(other.close)
        other.start()
        site.cli("topic", "create", "t", "--partitions", 2, "--replication-factor", 1)
        yield Visitor(site.nodes[0].url), other


def produce(visitor):
    replies = [visitor.send("POST", "topics/t/messages", {"partition": partition, "value": "v"}, status=None) for partition in (0, 1)]
    return sorted(replies, key=lambda reply: reply.status)


def check_refusal(visitor, text):
    own, other = produce(visitor)
    check_equal((own.status, other.status), (200, 503), "the statuses")
    check(text in other.json["reason"], other.json)
    for path in ("overview", "topics", "topics/t", "groups", "cluster/brokers"):
        visitor.get(path)


def a_frozen_broker_hangs_no_page():
    with pair() as (visitor, other):
        check_equal([reply.status for reply in produce(visitor)], [200, 200], "the statuses")
        other.process.send_signal(signal.SIGSTOP)
        check_refusal(visitor, "broker 2")
        other.process.send_signal(signal.SIGCONT)
        until("the recovery", lambda: produce(visitor)[1].status == 200, 60)


def a_broker_without_acls_refuses_the_users_of_one_with_acls():
    settings = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:ANONYMOUS;User:guest",
                "millrace.amqp.default.password": "s3cret"}
    with pair(settings) as (visitor, _):
        visitor.log_in("guest", "s3cret")
        check_refusal(visitor, "does not enforce ACLs")


def an_older_broker_is_not_asked(executable):
    with pair(executable=executable) as (visitor, _):
        check_refusal(visitor, "older version")


def cases(_cleanup, options):
    if options.full:
        yield (a_frozen_broker_hangs_no_page,)
        yield (a_broker_without_acls_refuses_the_users_of_one_with_acls,)
    if options.older:
        yield an_older_broker_is_not_asked, options.older
