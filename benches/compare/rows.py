"""The rows of the comparison: what is run against each subject, and which figures are kept.

A row is measured `repeats` times per subject on topics of its own; the table shows medians.
"""

import contextlib
import os
import pathlib
import statistics
import time

from background import idled
from brokers import RETENTION_CHECK_MS


class Bench:
    """Where rows are run and results are gathered."""

    def __init__(self, tools, options, record):
        self.tools = tools
        self.options = options
        self.record = record
        self.seconds = 2 if options.quick else options.seconds
        self.warmup = 1 if options.quick else 2
        self.repeats = 1 if options.quick else options.repeats
        self.serial = 0

    def wants(self, row):
        return row in self.options.only if self.options.only else row not in LONG_ROWS

    def topic(self, subject, partitions, configs=()):
        """A fresh topic; `configs` on top of what the subject wants."""
        self.serial += 1
        name = f"bench-{subject.key}-{self.serial}"
        arguments = ["create-topic", "--bootstrap", subject.broker.bootstrap, "--topic", name,
                     "--partitions", partitions]
        for pair in [*subject.topic_configs, *configs]:
            arguments += ["--config", pair]
        self.tools.loadgen_text(arguments)
        return name

    def drop(self, subject, name):
        if subject.key not in REFERENCES:
            self.tools.loadgen_text(["delete-topic", "--bootstrap", subject.broker.bootstrap, "--topic", name])

    def timing(self):
        return ["--duration", self.seconds, "--warmup", self.warmup]

    def run_load_rows(self, subjects):
        """All rows that put load on a running broker. The subjects take turns."""
        for key, title, function, keys in LOAD_ROWS:
            measured = [subject for subject in subjects if self.wants(key) and subject.key in keys]
            for subject in measured:
                self.warm_up(subject, function)
            for repeat in range(self.repeats):
                for subject in measured:
                    self.tools.rest()
                    with idled({other.broker.pid for other in subjects} - {subject.broker.pid}):
                        self.record(key, title, subject.key, repeat, function(self, subject, repeat))

    def warm_up(self, subject, function):
        """A cold JVM is several times slower, so Kafka first repeats the row without being measured."""
        if subject.key == "kafka" and not self.options.no_warmup and not self.options.quick:
            end = time.monotonic() + self.options.kafka_warmup
            while time.monotonic() < end:
                function(self, subject, self.repeats - 1)


def produce_64k(bench, subject, repeat):
    """acks=all, 1 KB records in 64 KiB batches over 6 partitions; what was acknowledged is read back and judged."""
    topic = bench.topic(subject, 6)
    report = bench.tools.loadgen("produce", subject.broker, [
        "--topic", topic, "--record-size", 1000, "--batch-bytes", "64k", "--connections", 6, "--in-flight", 5,
        *bench.timing()])
    if repeat == 0 and subject.key not in REFERENCES:
        judged = bench.tools.loadgen("consume", subject.broker, [
            "--topic", topic, "--expect-records", report["acked_in_all"], "--in-flight", 6])
        report["verified_records"] = judged["records"]
        if "failed" in judged:
            report["failed"] = judged["failed"]
    bench.drop(subject, topic)
    return report


def single(in_flight):
    """One 1 KB record per request."""
    def run(bench, subject, _repeat):
        topic = bench.topic(subject, 6)
        report = bench.tools.loadgen("produce", subject.broker, [
            "--topic", topic, "--record-size", 1000, "--batch-records", 1, "--in-flight", in_flight,
            *bench.timing()])
        bench.drop(subject, topic)
        return report
    return run


def end_to_end(rate):
    """Open loop, one record per request as linger 0 sends them; latency from the intended send to the arrival."""
    def run(bench, subject, repeat):
        topic = bench.topic(subject, 6)
        hdr = bench.tools.results / f"e2e-{rate}-{subject.key}-{repeat}.hgrm"
        report = bench.tools.loadgen("e2e", subject.broker, [
            "--topic", topic, "--record-size", 1000, "--rate", rate, "--hdr", hdr, "--warmup", bench.warmup,
            "--duration", 2 * bench.seconds])
        bench.drop(subject, topic)
        return report
    return run


def keyed(bench, subject, _repeat):
    """100 producers send keyed batches of about 200 bytes to 1,000 partitions, 10 batches per request."""
    topic = bench.topic(subject, 1000)
    load = ["--topic", topic, "--record-size", 120, "--batch-records", 1, "--keys", "random:100000",
            "--partitions-per-request", 10, "--connections", 100, "--in-flight", 2]
    # The first write to a partition creates its files; that is not what this row is about.
    bench.tools.loadgen("produce", subject.broker, [*load, "--records", 20_000])
    report = bench.tools.loadgen("produce", subject.broker, [*load, *bench.timing()])
    bench.drop(subject, topic)
    return report


def many_producers(*options):
    """50 producers gather keyed records for 20 ms, as Kafka's own does: the load of a fleet of small services. By key, a
    request has a small batch for each of many partitions; sticky, one larger batch for one of them."""
    def run(bench, subject, _repeat):
        topic = bench.topic(subject, 48)
        load = ["--topic", topic, "--record-size", 200, "--keys", "random:100000", "--linger-ms", 20, *options,
                "--connections", 50, "--rate", MANY_PRODUCERS_RATE]
        # The first write to a partition creates its files; that is not what this row is about.
        bench.tools.loadgen("produce", subject.broker, [*load, "--records", MANY_PRODUCERS_RATE])
        report = bench.tools.loadgen("produce", subject.broker, [*load, *bench.timing()])
        bench.drop(subject, topic)
        return dict(report, cpu_s_per_million=1e6 * report["broker"]["cpu_s"] / report["records"])
    return run


def sparse(bench, subject, _repeat):
    """200 records/s, each to one of 1,000 partitions: what is done for a log with a record now and then."""
    topic = bench.topic(subject, 1000)
    load = ["--topic", topic, "--record-size", 200, "--batch-records", 1, "--keys", "random:100000"]
    # The first write to a partition creates its files; that is not what this row is about.
    bench.tools.loadgen("produce", subject.broker, [*load, "--records", 20_000])
    report = bench.tools.loadgen("produce", subject.broker, [
        *load, "--rate", SPARSE_RATE, "--warmup", bench.warmup, "--duration", 3 * bench.seconds])
    bench.drop(subject, topic)
    return dict(report, cpu_ms_per_s=1e3 * report["broker"]["cpu_s"] / report["elapsed_s"])


def compressed(bench, subject, _repeat):
    """16 KiB batches of 200-byte records at a fixed rate, a topic for each codec: what looking into compressed batches costs
    the broker, `cpu_s_per_million.CODEC`."""
    reports = {}
    for codec in CODECS:
        topic = bench.topic(subject, 6)
        reports[codec] = bench.tools.loadgen("produce", subject.broker, [
            "--topic", topic, "--record-size", 200, "--batch-bytes", "16k", "--compression", codec,
            "--rate", COMPRESSED_RATE, *bench.timing()])
        bench.drop(subject, topic)
    cost = {codec: 1e6 * report["broker"]["cpu_s"] / report["records"] for codec, report in reports.items()}
    return dict(reports["none"], cpu_s_per_million=cost)


def retention(bench, subject, _repeat):
    """50 MB/s into a topic that keeps everything, then into one that keeps 4 MB to 6 MB of each partition: `p99_ratio` is
    what the deletion of old segments costs, `kept_share` the proof that it went on."""
    reports = []
    for configs in [], ["segment.bytes=2097152", "retention.bytes=4194304"]:
        topic = bench.topic(subject, 6, configs)
        reports.append(bench.tools.loadgen("produce", subject.broker, [
            "--topic", topic, "--connections", 6, "--batch-bytes", "64k", "--rate", RETENTION_RATE, *bench.timing()]))
        if configs:
            # What is deleted while it is read would fail the reader.
            time.sleep(3 * RETENTION_CHECK_MS / 1000)
            kept = bench.tools.loadgen("consume", subject.broker, ["--topic", topic, "--no-verify", "--in-flight", 6])
        bench.drop(subject, topic)
    report = reports[1]
    calm_p99, p99 = (each["produce_latency_us"]["p99"] for each in reports)
    kept_share = kept["records"] / report["acked_in_all"]
    if kept_share > 0.9:
        report["failed"] = f"retention deleted next to nothing: {kept_share:.0%} are left"
    return dict(report, calm_p99_us=calm_p99, p99_ratio=p99 / calm_p99, kept_share=kept_share)


def fetch(bench, subject, _repeat):
    """1 KB records read again and again from a topic of 1 GB that was just written."""
    records = 200_000 if bench.options.quick else 1_000_000
    topic = bench.topic(subject, 6)
    if subject.key != "null":
        bench.tools.loadgen("produce", subject.broker, ["--topic", topic, "--records", records, "--connections", 6])
        bench.tools.loadgen("consume", subject.broker, ["--topic", topic, "--expect-records", records // 64 * 64])
    report = bench.tools.loadgen("consume", subject.broker, [
        "--topic", topic, "--no-verify", "--connections", 2, "--in-flight", 2,
        *(["--repeat"] if subject.key != "null" else []), *bench.timing()])
    bench.drop(subject, topic)
    return report


def disturbed(disturb):
    """End to end at 1,000/s, first alone, then while `disturb` goes on beside it: `p99_ratio` is what that costs."""
    def run(bench, subject, _repeat):
        beside = bench.topic(subject, 6)
        bench.tools.loadgen("produce", subject.broker, [
            "--topic", beside, "--connections", 6, "--records", 500_000 if bench.options.quick else 2_000_000])
        topic = bench.topic(subject, 6)
        load = ["--topic", topic, "--record-size", 1000, "--rate", 1000, *bench.timing()]
        calm = bench.tools.loadgen("e2e", subject.broker, load)
        with disturb(bench, subject, beside):
            report = bench.tools.loadgen("e2e", subject.broker, load)
        bench.drop(subject, topic)
        calm_p99, p99 = (each["end_to_end_latency_us"]["p99"] for each in (calm, report))
        return dict(report, calm_p99_us=calm_p99, p99_ratio=p99 / calm_p99)
    return run


@contextlib.contextmanager
def cold_reader(bench, subject, topic):
    """Another consumer reads 100 MB/s that no memory holds: far behind the tail, read once, page cache dropped."""
    drop_page_cache()
    seconds = bench.seconds + bench.warmup + 2
    reader = bench.tools.loadgen_beside("consume", subject.broker, [
        "--topic", topic, "--no-verify", "--rate", COLD_READ_RATE, "--duration", seconds])
    try:
        yield
    finally:
        if reader.wait() != 0:
            raise SystemExit("the cold reader failed")
        bench.drop(subject, topic)


@contextlib.contextmanager
def deletion(bench, subject, topic):
    """A topic of 2 GB is deleted; its files go after log.segment.delete.delay.ms, one second here."""
    bench.drop(subject, topic)
    yield


def drop_page_cache():
    """What was written or read before is on the disk alone. Needs root; an error says so."""
    os.sync()
    pathlib.Path("/proc/sys/vm/drop_caches").write_text("1")


def cross_check(bench, subject):
    """The same load by Kafka's own producer tool and by loadgen: the generator's latencies must not be its own making."""
    broker = subject.broker
    topic = bench.topic(subject, 6)
    for repeat in range(bench.repeats):
        theirs = broker.producer_perf(topic, CROSS_CHECK_RATE, int(CROSS_CHECK_RATE * 2 * bench.seconds))
        ours = bench.tools.loadgen("produce", broker, [
            "--topic", topic, "--rate", CROSS_CHECK_RATE, "--warmup", bench.warmup, "--duration", 2 * bench.seconds])
        for key, figures in (("perf-tool", theirs), ("loadgen", ours["produce_latency_us"])):
            bench.record("crosscheck", f"produce at {CROSS_CHECK_RATE:,}/s by {key}", key, repeat, figures)
    bench.drop(subject, topic)


def start_up(bench, subject):
    """From exec on an empty directory to the first Metadata answer; then what the idle process uses."""
    broker = subject.broker
    for repeat in range(bench.repeats):
        broker.clear()
        elapsed_ms = broker.start()
        if bench.wants("startup"):
            bench.record("startup", "start on an empty directory", subject.key, repeat, {"elapsed_ms": elapsed_ms})
        if bench.wants("idle"):
            bench.record("idle", "idle", subject.key, repeat, idle(bench, broker))
        broker.stop()


def idle(bench, broker):
    """CPU share and resident memory without traffic, some seconds after the start."""
    time.sleep(2 if bench.options.quick else 5)
    before = cpu_seconds(broker.pid)
    seconds = 3 if bench.options.quick else 10
    time.sleep(seconds)
    used = cpu_seconds(broker.pid) - before
    return {"cpu_percent": 100 * used / seconds, "resident_bytes": resident_bytes(broker.pid)}


def restart(bench, subject):
    """From exec after kill -9 with gigabytes of log to a leader for every partition."""
    gigabytes = 1 if bench.options.quick else bench.options.restart_gb
    broker = subject.broker
    for repeat in range(bench.repeats):
        broker.clear()
        broker.start()
        topic = bench.topic(subject, 6)
        # The newest data is under way while the process dies.
        bench.tools.loadgen("produce", broker, [
            "--topic", topic, "--connections", 6, "--records", gigabytes * 1_000_000])
        broker.kill()
        elapsed_ms = broker.start(topic)
        judged = bench.tools.loadgen("consume", broker, ["--topic", topic, "--in-flight", 6])
        figures = {"elapsed_ms": elapsed_ms, "gigabytes": gigabytes, "verified_records": judged["records"]}
        if "failed" in judged:
            figures["failed"] = judged["failed"]
        bench.record("restart", f"restart after kill -9 with {gigabytes} GB", subject.key, repeat, figures)
        broker.stop()


def many_partitions(bench, subject, row, count):
    """Very many partitions on one node: creating them, what each takes at rest, how soon all have leaders behind a clean
    stop and behind kill -9, at rest and in the midst of writes, and deleting them. Small records go to all of them in
    turn, ten to each."""
    broker, figures = subject.broker, {"partitions": count}
    broker.clear()
    broker.start()
    bench.tools.rest()
    before = resident_bytes(broker.pid)
    begun = time.monotonic()
    topics = [bench.topic(subject, count // MANY_TOPICS) for _ in range(MANY_TOPICS)]
    figures["create_ms"] = 1e3 * (time.monotonic() - begun)
    bench.tools.rest()
    figures["empty_bytes_each"] = (resident_bytes(broker.pid) - before) / count

    def writers(*load):
        load = ["--record-size", 100, "--batch-records", 1, "--partitions-per-request", 100, *load]
        return [bench.tools.loadgen_beside("produce", broker, ["--topic", topic, *load]) for topic in topics]

    def write():
        if any([writer.wait() != 0 for writer in writers("--records", 10 * count // MANY_TOPICS)]):
            raise SystemExit(f"not all of {count:,} partitions could be written to")

    broker.stop()
    figures["clean_empty_ms"] = broker.start(topics[-1])
    write()
    bench.tools.rest()
    broker.stop()
    figures["clean_ms"] = broker.start(topics[-1])
    bench.tools.rest()
    figures["bytes_each"] = (resident_bytes(broker.pid) - before) / count
    figures["descriptors"] = len(os.listdir(f"/proc/{broker.pid}/fd"))
    broker.kill()
    figures["killed_at_rest_ms"] = broker.start(topics[-1])
    write()
    broker.kill()
    figures["killed_ms"] = broker.start(topics[-1])
    cut_off = writers("--duration", 60)
    time.sleep(WRITTEN_BEFORE_KILL_S)
    broker.kill()
    for writer in cut_off:
        writer.kill()
        writer.wait()
    figures["killed_writing_ms"] = broker.start(topics[-1])
    begun = time.monotonic()
    for topic in topics:
        bench.drop(subject, topic)
    figures["delete_ms"] = 1e3 * (time.monotonic() - begun)
    bench.record(row, f"{count:,} partitions", subject.key, 0, figures)
    broker.stop()


def appender(bench):
    """The device: single small writes, and blocks as large as a commit group."""
    written = [(4096, 1, False), (65536, 1, False), (65536, 6, False), (1048576, 2, False)]
    # 320 KiB is all that a partition has in flight in the row `produce`.
    for block_bytes, files, grows in [*written, (163840, 6, True), (327680, 6, True)]:
        for repeat in range(bench.repeats):
            figures = bench.tools.appender(block_bytes, files, bench.seconds, grows) | {"grows": grows}
            bench.record(f"appender-{block_bytes}-{files}", "bare O_DIRECT|O_DSYNC appender", "device", repeat, figures)


def median(values):
    return statistics.median(values) if values else None


def cpu_seconds(pid):
    fields = pathlib.Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def resident_bytes(pid):
    for line in pathlib.Path(f"/proc/{pid}/status").read_text().splitlines():
        if line.startswith("VmRSS:"):
            return int(line.split()[1]) * 1024
    return 0


CROSS_CHECK_RATE = 1000
MANY_PRODUCERS_RATE = 25_000
SPARSE_RATE = 200
RETENTION_RATE = 50_000
COMPRESSED_RATE = 100_000
CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]
COLD_READ_RATE = 100_000
MANY_TOPICS = 10
WRITTEN_BEFORE_KILL_S = 5
BROKERS = {"kafka", "kafka-fsync", "millrace"}
REFERENCES = {"null", "bare", "bare-logs"}
LOAD_ROWS = [
    ("produce", "acks=all, 1 KB records, 64 KiB batches, 6 partitions", produce_64k, BROKERS | REFERENCES),
    ("single16", "one record per request, 16 in flight", single(16), BROKERS | REFERENCES),
    ("single1", "one record per request, 1 in flight", single(1), BROKERS | REFERENCES),
    ("e2e1000", "end to end at 1,000/s", end_to_end(1000), BROKERS),
    ("e2e10000", "end to end at 10,000/s", end_to_end(10000), BROKERS),
    ("keyed", "200-byte keyed batches, 1,000 partitions, 100 producers", keyed, BROKERS),
    ("sticky", "50 producers, 25,000 keyed records/s, sticky", many_producers("--ignore-keys"), {"kafka", "millrace"}),
    ("bykey", "50 producers, 25,000 keyed records/s, by key", many_producers(), {"kafka", "millrace"}),
    ("sparse", "200 records/s over 1,000 partitions", sparse, {"kafka", "millrace", "bare"}),
    ("compressed", "100,000 records/s in batches of each codec", compressed, {"kafka", "millrace"}),
    ("retention", "50 MB/s while retention deletes", retention, {"kafka", "millrace"}),
    ("fetch", "fetch of hot data", fetch, {"kafka", "millrace", "null"}),
    ("cold", "end to end at 1,000/s beside a cold reader", disturbed(cold_reader), {"kafka", "millrace"}),
    ("delete", "end to end at 1,000/s beside a deletion", disturbed(deletion), {"kafka", "millrace"}),
]
# Rows that run on a warm broker, and all rows.
LOAD_KEYS = [key for key, *_ in LOAD_ROWS] + ["crosscheck"]
# Rows of minutes, measured once, and only if they are asked for by name.
LONG_ROWS = {"partitions": 10_000, "partitions100k": 100_000}
ROW_KEYS = LOAD_KEYS + ["startup", "idle", "restart", "appender", *LONG_ROWS]
