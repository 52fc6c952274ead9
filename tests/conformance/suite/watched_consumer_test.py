"""Self-tests of drivers/watched_consumer.py."""
import pathlib
import threading
import time

from drivers.watched_consumer import WatchedConsumer

from .report import Failure, check, check_equal

DEADLOCK_S = 0.3


class FakeConsumer:
    """Has a main thread with the name of librdkafka's, which wakes regularly until `deadlocked` is set."""

    def __init__(self):
        self.deadlocked, named = threading.Event(), threading.Event()

        def main():
            pathlib.Path("/proc/thread-self/comm").write_text("rdk:main")
            named.set()
            while not self.deadlocked.wait(0.01):
                pass
            threading.Event().wait()
        threading.Thread(target=main, daemon=True).start()
        named.wait()

    def commit(self, takes_s=0):
        time.sleep(3600 if self.deadlocked.is_set() else takes_s)
        return self

    def poll(self):
        time.sleep(0.01)
        return self


def slow_broker_is_no_deadlock():
    opened = []
    watched = WatchedConsumer(FakeConsumer, opened.append, DEADLOCK_S)
    check_equal([watched.commit(takes_s=3 * DEADLOCK_S)], opened, "consumers")
    check(not watched.was_replaced, "the consumer was replaced")


def only_one_deadlock_is_tolerated():
    """The first blocks a call. During the second, calls keep returning."""
    opened = []
    watched = WatchedConsumer(FakeConsumer, opened.append, DEADLOCK_S)
    opened[0].deadlocked.set()
    check_equal([watched.commit()], opened[1:], "replacements")
    opened[1].deadlocked.set()
    try:
        for _ in range(1000):
            watched.poll()
    except RuntimeError as error:
        check("second time" in str(error), error)
    else:
        raise Failure("the second deadlock went unnoticed")


CASES = [(case.__name__.replace("_", " "), case) for case in (slow_broker_is_no_deadlock, only_one_deadlock_is_tolerated)]
