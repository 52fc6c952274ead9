"""A librdkafka consumer that is replaced if it deadlocks, so that a fault test can still check the brokers.

librdkafka 2.16 takes two locks in opposite orders. When an OffsetForLeaderEpoch request fails, its main thread holds the
partition's lock and takes the client's. When a broker leaves the metadata, that broker's thread does the reverse.

The main thread does no network I/O and wakes at least once a second, whatever the brokers do. So only a main thread that stops
waking counts as a deadlock. A call that waits for a broker keeps waiting.
"""
import contextlib
import ctypes
import functools
import pathlib
import re
import sys
import threading
import time
from concurrent import futures

DEADLOCK_S = 10


def main_threads():
    found = set()
    for task in pathlib.Path("/proc/self/task").iterdir():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            if (task / "comm").read_text() == "rdk:main\n":
                found.add(task)
    return found


def sleep_count(task):
    """How often a sleeping thread has gone to sleep. None if it is not sleeping, or has ended."""
    try:
        status = (task / "status").read_text()
    except (FileNotFoundError, ProcessLookupError):
        return None
    return re.search(r"\nvoluntary_ctxt_switches:\s+(\d+)", status)[1] if "\nState:\tS" in status else None


class WatchedConsumer:
    """Has the methods of the consumer that `create()` returns. `resume(consumer)` subscribes it, or assigns the next offsets.

    A second deadlock is an error: the race is rare, unless the broker provokes it.
    """

    # Otherwise two threads could keep discarding their consumers because of each other.
    creating = threading.Lock()

    def __init__(self, create, resume, deadlock_s=DEADLOCK_S):
        self.create, self.resume, self.deadlock_s, self.was_replaced = create, resume, deadlock_s, False
        self._open()

    def __getattr__(self, name):
        return functools.partial(self._call, name)

    def _open(self):
        with self.creating:
            while True:
                before = main_threads()
                self.consumer = self.create()
                if len(new := main_threads() - before) <= 1:
                    break
                # Another client started at the same time, and the threads cannot be told apart.
                self.consumer.close()
        [self.task], self.sleeps, self.woke = new, None, time.monotonic()
        self.resume(self.consumer)

    def _is_deadlocked(self):
        sleeps = sleep_count(self.task)
        if sleeps is None or sleeps != self.sleeps:
            self.sleeps, self.woke = sleeps, time.monotonic()
        return time.monotonic() - self.woke > self.deadlock_s

    def _call(self, name, *arguments, **options):
        method, result = getattr(self.consumer, name), futures.Future()

        def run():
            try:
                result.set_result(method(*arguments, **options))
            except Exception as error:  # noqa: BLE001 (raised again in the calling thread)
                result.set_exception(error)
        threading.Thread(target=run, daemon=True).start()
        while not self._is_deadlocked():
            if futures.wait([result], self.deadlock_s / 10).done:
                return result.result()
        # Leak the consumer, because its destructor would hang too.
        ctypes.pythonapi.Py_IncRef(ctypes.py_object(self.consumer))
        if self.was_replaced:
            raise RuntimeError(f"librdkafka deadlocked a second time, in `{name}`")
        print(f"librdkafka deadlocked in `{name}`; replacing the consumer", file=sys.stderr, flush=True)
        self.was_replaced = True
        if name == "close":
            return None
        self._open()
        return self._call(name, *arguments, **options)
