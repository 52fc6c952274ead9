"""Where the time of brokers goes while something is measured: `--profile` of the benchmarks. Needs `perf`, and slows them down."""

import collections
import contextlib
import re
import signal
import subprocess
import tempfile
import time
import urllib.request

SAMPLES_PER_S = 2000
SYMBOLS_TOLD = 12
BUCKET = re.compile(r'^millrace_(commit_write_seconds|request_seconds)_bucket\{(?:api="Produce",)?le="([^"]+)"\} (\d+)', re.M)
# A sample counts for the first part that has a function on its stack in the kernel.
PARTS = [
    ("network", re.compile(r"tcp_|net_rx_action")),
    ("disk", re.compile(r"ext4_|xfs_|iomap_|blk_|jbd2_")),
    ("page faults", re.compile(r"page_fault")),
    ("sleeping and waking", re.compile(r"schedule|try_to_wake_up|hrtimer_")),
    ("other kernel", re.compile(r"kernel\.kallsyms")),
    ("libc", re.compile(r"libc\.so|vdso")),
    ("own code", re.compile("")),
]


@contextlib.contextmanager
def profiled(path, title, pid, admin_address):
    """Adds to the file `path` where a Millrace spends CPU meanwhile, and how long its durable writes and Produce requests take."""
    with tempfile.NamedTemporaryFile() as samples:
        before, began = buckets(admin_address), time.monotonic()
        perf = subprocess.Popen(["perf", "record", "-q", "-g", "--kernel-callchains", "-F", str(SAMPLES_PER_S), "-p", str(pid), "-o", samples.name])
        try:
            yield
        finally:
            perf.send_signal(signal.SIGINT)
            perf.wait()
        lines = [*shares(samples.name, time.monotonic() - began), *durations(buckets(admin_address) - before)]
    with open(path, "a") as out:
        out.write(f"\n## {title}\n" + "".join(f"- {line}\n" for line in lines))


def shares(samples, seconds):
    def stacks(*options):
        text = subprocess.check_output(["perf", "script", "-i", samples, "-F", "tid,ip,sym,dso", *options], text=True, stderr=subprocess.DEVNULL)
        return text.strip().split("\n" if options else "\n\n")
    tops = stacks("--hide-call-graph")
    parts = collections.Counter(next(name for name, sign in PARTS if sign.search(top + stack)) for top, stack in zip(tops, stacks()))
    symbols = collections.Counter(top.split(None, 2)[-1].rsplit(" (", 1)[0] for top in tops if top)
    yield f"{len(tops) / SAMPLES_PER_S / seconds:.1%} of a core: " + ", ".join(f"{name} {count / len(tops):.0%}" for name, count in parts.most_common())
    yield ", ".join(f"`{name}` {count / len(tops):.0%}" for name, count in symbols.most_common(SYMBOLS_TOLD))


def buckets(admin_address):
    with urllib.request.urlopen(f"http://{admin_address}/metrics", timeout=10) as reply:
        return collections.Counter({(name, float(bound)): int(count) for name, bound, count in BUCKET.findall(reply.read().decode())})


def durations(counts):
    for histogram in sorted({name for name, _ in counts}):
        total = counts[histogram, float("inf")]
        bounds = (min(bound for (name, bound), count in counts.items() if name == histogram and count >= share * total) for share in (0.5, 0.99, 0.999))
        yield f"{histogram}, {total:,} times: p50, p99, p99.9 at most " + ", ".join(f"{1000 * bound:.3g}" for bound in bounds) + " ms"
