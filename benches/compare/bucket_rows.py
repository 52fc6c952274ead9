"""Measures tiered storage and backups: latency beside them, their rates, a replica's move, and points of many partitions. Writes bucket.md.

The S3 server is SeaweedFS. In the rows latency and points it gets only the idle time of the broker's core, as the nearest thing to another
machine. In the row rates it shares the client's core. The plain client is curl, with 6 requests at a time. Kafka tiers to a directory,
so it is compared with Millrace on a directory. Needs curl, micromamba, java and mvn.
"""
# The modules that bench-compare shares with this one have no annotations.
# mypy: allow-untyped-calls
import argparse
import contextlib
import importlib
import json
import os
import pathlib
import shutil
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from typing import Any

from background import set_idle
from brokers import Broker, Kafka
from interference import WARMUP_SECONDS, alter, reading
from limited_volume import add_volume_arguments, limited_volume
from link_rows import delaying_proxy, millrace
from paired import Build, Table, benchmark, parse_timed, parser_for
from slow_replica import node_id

buckets = importlib.import_module("suite.buckets")

SEGMENTS = f"segment.bytes={64 << 20}"
QUICK = ["remote.log.manager.task.interval.ms=200", "log.retention.check.interval.ms=200", "log.segment.delete.delay.ms=100",
         "millrace.read.cache.bytes.per.shard=0"]
# SeaweedFS takes parts with larger records for text. It compresses those, and decompresses a whole part for each range.
RECORD_BYTES = 400
SEGMENT_RECORDS = (64 << 20) // RECORD_BYTES


class TieredKafka(Kafka):
    def clear(self) -> None:
        super().clear()
        version = next(self.libraries.glob("kafka-storage-[0-9]*.jar")).stem.rpartition("-")[2]
        jar = self.tools.root / ".cache" / f"kafka-storage-{version}-test-fixtures.jar"
        if not jar.exists():
            subprocess.run(["mvn", "-q", "-B", "dependency:copy", f"-Dartifact=org.apache.kafka:kafka-storage:{version}:jar:test-fixtures",
                            f"-DoutputDirectory={jar.parent}"], cwd=self.dir, check=True)
        topic = "rlmm.config.remote.log.metadata.topic"
        settings = {"remote.log.storage.system.enable": "true", "remote.log.storage.manager.class.path": jar, "rsm.config.dir": self.dir / "bucket",
                    "remote.log.storage.manager.class.name": "org.apache.kafka.server.log.remote.storage.LocalTieredStorage",
                    "remote.log.metadata.manager.listener.name": "PLAINTEXT", f"{topic}.num.partitions": 1, f"{topic}.replication.factor": 1,
                    f"{topic}.min.isr": 1, "remote.log.manager.task.interval.ms": 200, "log.initial.task.delay.ms": 200}
        with (self.dir / "server.properties").open("a") as file:
            file.writelines(f"{key}={value}\n" for key, value in settings.items())


def seconds_until(condition: Callable[[], object]) -> float:
    began = time.monotonic()
    while not condition():
        if time.monotonic() > began + 600:
            raise SystemExit("no result within 600 s")
        time.sleep(0.05)
    return time.monotonic() - began


@contextlib.contextmanager
def s3_server(build: Build, options: argparse.Namespace, is_idle: bool) -> Iterator[Any]:
    home = options.bucket_dir
    try:
        with buckets.S3(home, "127.0.0.1") as server, contextlib.ExitStack() as stack:
            subprocess.run(["taskset", "-acp", build.tools.client_core, str(server.process.pid)], capture_output=True, check=False)
            # Conditional writes wait until it has run for about 15 s.
            server.request("/warm-up", "-X", "PUT", "-H", "if-none-match: *", "-H", "content-type: text/plain", "-d", "x")
            if is_idle:
                subprocess.run(["taskset", "-acp", build.tools.broker_core, str(server.process.pid)], capture_output=True, check=False)
                set_idle(server.process.pid)
            if options.delay_ms:
                port = options.port + 40
                stack.enter_context(delaying_proxy(build, port, server.endpoint.rpartition(":")[2], options.delay_ms, "http"))
                server.endpoint = f"http://127.0.0.1:{port}"
            yield server
    finally:
        shutil.rmtree(home)


def use(build: Build, bucket: Any, *more: str) -> str:
    """Gives the build a new prefix, and returns its URL."""
    settings = bucket.settings(str(time.time_ns()))
    build.settings = [*QUICK, *(f"{key}={value}" for key, value in settings.items()), *more]
    return str(settings["millrace.remote.url"])


def fill(broker: Broker, topic: str, records: int, partitions: int, *settings: str) -> None:
    millrace(broker, f"topic create {topic} --partitions {partitions} --replicas 1 " + " ".join(f"--set {it}" for it in (SEGMENTS, *settings)))
    broker.tools.loadgen("produce", broker, ["--topic", topic, "--records", records, "--record-size", RECORD_BYTES, "--connections", partitions])


def offload(build: Build, topic: str) -> float:
    """The seconds until all records are only in the bucket."""
    millrace(build, f"topic alter {topic} --set remote.storage.enable=true --set local.retention.ms=1")
    return seconds_until(lambda: all(it["local_start"] == it["end"] for it in millrace(build, f"topic describe {topic}")))


def latency_ms(build: Build, seconds: float, percentile: str = "p99") -> float:
    report = build.tools.loadgen("e2e", build, ["--topic", "latency", "--rate", 3000, "--warmup", WARMUP_SECONDS, "--duration", seconds])
    if "failed" in report:
        raise SystemExit(report["failed"])
    return float(report["end_to_end_latency_us"][percentile]) / 1000


def add_ratio(table: Table, title: str, local: float, remote: float) -> None:
    for column, value in (("without the bucket", local), ("with the bucket", remote), ("ratio", remote / local)):
        table.add(title, column, value)


def curl_command(build: Build, s3: Any, objects: int, *arguments: object) -> list[str]:
    """Transfers objects of 8 MiB on the broker's core. To upload them, pass `-T` and `part(s3)`."""
    return ["taskset", "-c", build.tools.broker_core, "curl", "-sf", "--noproxy", "*", "--no-progress-meter", *s3.SIGNED, *map(str, arguments),
            f"{s3.endpoint}/acme/plain[1-{objects}]"]


def part(s3: Any) -> pathlib.Path:
    path = pathlib.Path(s3.home / "part")
    path.write_bytes(os.urandom(8 << 20))
    return path


def latency(build: Build, options: argparse.Namespace, table: Table) -> None:
    """Uploads and remote reads are each compared with a consumer that reads as much from the disk. Beside the hung bucket and before it,
    the topic closes a segment each second. The S3 server itself delays the broker, so they are also compared with curl at idle priority."""
    seconds, rate = options.seconds + 2 * WARMUP_SECONDS, options.mb * 1_000_000 // RECORD_BYTES

    def beside_reader() -> float:
        with reading(build, seconds, rate) as reached:
            p99 = latency_ms(build, options.seconds)
        table.add("The reader's rate, MB/s", "with the bucket" if build.metric("millrace_remote_bytes") else "without the bucket", *reached)
        return p99

    def compare_with_curl(title: str, ours: float, *arguments: object) -> None:
        command = curl_command(build, s3, int(seconds * options.mb * 1e6) >> 23, "--limit-rate", options.mb * 1_000_000, *arguments)
        with subprocess.Popen(["chrt", "--idle", "0", *command], stdout=subprocess.DEVNULL) as curl:
            theirs = latency_ms(build, options.seconds)
        if curl.returncode:
            raise SystemExit("curl failed")
        add_ratio(table, f"p99 beside {title}, against curl doing the same, ms", theirs, ours)

    with s3_server(build, options, is_idle=True) as s3:
        for _ in range(options.repeats):
            use(build, s3, f"remote.log.manager.copy.max.bytes.per.second={options.mb * 1_000_000}", *options.set)
            with build.fresh():
                build.create("latency", 6)
                fill(build, "old", int(rate * (seconds + 3)), 2)
                # A warm-up: on a rate-limited volume, a new broker creates its journals under its first load.
                latency_ms(build, options.seconds)
                build.tools.rest()
                local = beside_reader()
                # An idle segment is closed as its local retention ends. Nothing is deleted until its upload is complete.
                millrace(build, "topic alter old --set remote.storage.enable=true --set local.retention.ms=1")
                began = time.monotonic()
                add_ratio(table, "p99 beside uploads, ms", local, uploading := latency_ms(build, options.seconds))
                table.add("The uploads' rate, MB/s", "with the bucket",
                          build.metric("millrace_remote_uploaded_bytes_total") / 1e6 / (time.monotonic() - began))
                offload(build, "old")
                build.tools.rest()
                compare_with_curl("uploads", uploading, "-T", part(s3))
                add_ratio(table, "p99 beside remote reads, ms", local, downloading := beside_reader())
                compare_with_curl("remote reads", downloading)
                alter(build, "latency", "segment.ms=1000")
                calm = latency_ms(build, options.seconds)
                s3.process.send_signal(signal.SIGSTOP)
                alter(build, "latency", "remote.storage.enable=true")
                with build.tools.loadgen_beside("consume", build, ["--topic", "old", "--duration", seconds]) as reader:
                    add_ratio(table, "p99 beside a hung bucket, ms", calm, latency_ms(build, options.seconds))
                    reader.kill()
                s3.process.send_signal(signal.SIGCONT)


def points(build: Build, options: argparse.Namespace, table: Table) -> None:
    """Three brokers take a point every 10 s. Each run has two."""
    with s3_server(build, options, is_idle=True) as s3:
        use(build, s3)
        with build.cluster(3) as (first, *_):
            first.create("latency", 6, replicas=3)
            for _repeat in range(options.repeats):
                millrace(first, "config set millrace.backup.interval.ms=0")
                calm = latency_ms(first, 20, "p99.9")
                millrace(first, "backup now")
                millrace(first, "config set millrace.backup.interval.ms=10000")
                before = len(millrace(first, "backup list"))
                add_ratio(table, "p99.9 on three brokers, with a point every 10 s, ms", calm, latency_ms(first, 20, "p99.9"))
                if len(millrace(first, "backup list")) == before:
                    raise SystemExit("no point was taken during the run")


def busy_seconds(build: Build) -> list[float]:
    """Of the broker's core, and of the client's."""
    lines = {name: ticks for name, *ticks in map(str.split, pathlib.Path("/proc/stat").read_text().splitlines())}
    return [sum(int(lines[f"cpu{core}"][at]) for at in (0, 1, 2, 5, 6)) / os.sysconf("SC_CLK_TCK")
            for core in (build.tools.broker_core, build.tools.client_core)]


def transfer(build: Build, title: str, megabytes: float, work: Callable[[], object]) -> dict[str, float]:
    """The rate of `work`, and the loads that show what limits it."""
    began, before = time.monotonic(), busy_seconds(build)
    work()
    seconds, after = time.monotonic() - began, busy_seconds(build)
    loads = {f"{title}: load of {whose} core, %": 100 * (after[at] - before[at]) / seconds for at, whose in enumerate(("its own", "the S3 server's"))}
    return {f"{title}, MB/s": megabytes / seconds, **loads}


def plain_client(build: Build, s3: Any, megabytes: float) -> dict[str, float]:
    """Its figures with objects of 8 MiB. For a restore, it writes them to the broker's disk and syncs."""
    source, count = part(s3), int(megabytes * 1e6) >> 23

    def curl(*arguments: object) -> None:
        subprocess.run(curl_command(build, s3, count, "-Z", "--parallel-max", 6, *arguments), stdout=subprocess.DEVNULL, check=True)

    def restore() -> None:
        curl("-o", build.dir / "#1")
        subprocess.run(["sync", "-f", build.dir], check=True)

    size = (count << 23) / 1e6
    figures = transfer(build, "Upload", size, lambda: curl("-T", source))
    figures |= {title.replace("Upload", "Backup"): value for title, value in figures.items()}
    figures |= transfer(build, "Read", size, lambda: curl("-o", os.devnull))
    figures |= transfer(build, "Restore", size, restore)
    build.clear()
    return figures


def read_rate(broker: Broker, records: int) -> float:
    return float(broker.tools.loadgen("consume", broker, ["--topic", "t", "--no-verify", "--records", records])["mb_per_s"])


def rates(build: Build, options: argparse.Namespace, table: Table) -> None:
    megabytes = options.records * RECORD_BYTES / 1e6
    for _ in range(options.repeats):
        with s3_server(build, options, is_idle=False) as s3:
            url = use(build, s3, *options.set)
            with build.fresh():
                fill(build, "t", options.records, 2)
                ours = transfer(build, "Backup", megabytes, lambda: millrace(build, "backup now"))
                ours |= transfer(build, "Upload", megabytes, lambda: offload(build, "t"))
                ours |= transfer(build, "Read", megabytes, lambda: read_rate(build, options.records))
            use(build, s3, f"millrace.restore.from={url}")
            with build.cleared_afterwards():
                ours |= transfer(build, "Restore", megabytes, lambda: build.start("t"))
            table.compare("S3", {"millrace": ours, "curl": plain_client(build, s3, megabytes)})


def kafka(build: Build, options: argparse.Namespace, table: Table) -> None:
    """Only records that have left the disk are read. Kafka's first pass is a warm-up."""
    peer, settings = TieredKafka(build.tools, options.port + 20), ("remote.storage.enable=true", "local.retention.ms=1")
    use(build, buckets.Directory(build.dir))
    with peer.fresh(), build.fresh():
        for broker in (peer, build):
            fill(broker, "t", options.records + 2 * SEGMENT_RECORDS, 2, *settings)
        offload(build, "t")
        seconds_until(lambda: len(list(peer.dir.glob("data/t-*/*.log"))) == 2)
        read_rate(peer, options.records)
        for _ in range(options.repeats):
            table.compare("A directory", {it.name: {"Read, MB/s": read_rate(it, options.records)} for it in (build, peer)})


def move(build: Build, options: argparse.Namespace, table: Table) -> None:
    """A partition goes back and forth between two brokers. When it is tiered, its last segment is still local."""
    def seconds_of_move() -> float:
        ids = {node_id(it) for it in brokers} - set(millrace(brokers[0], "cluster partitions --topic t")[0]["replicas"])
        return seconds_until(lambda: millrace(brokers[0], f"cluster reassign --topic t --replicas {ids.pop()}") is not None)

    use(build, buckets.Directory(build.dir))
    with build.cluster(2) as brokers:
        fill(brokers[0], "t", options.move_records, 1)
        local = [seconds_of_move() for _ in range(options.repeats)]
        alter(brokers[0], "t", "remote.storage.enable=true")
        seconds_until(lambda: (it := millrace(brokers[0], "topic describe t")[0])["end"] - (it["remote_end"] or 0) < SEGMENT_RECORDS)
        for seconds in local:
            add_ratio(table, f"Moving a partition of {options.move_records * RECORD_BYTES / 1e9:g} GB, s", seconds, seconds_of_move())


def partitions(build: Build, options: argparse.Namespace, table: Table) -> None:
    """Each of 10,000 partitions gets a record every 2 s. The age is that of the point before, when a point is first listed."""
    with s3_server(build, options, is_idle=False) as s3:
        use(build, s3, "millrace.backup.interval.ms=10000")
        build.settings = [it for it in build.settings if it not in QUICK]
        with build.fresh():
            build.create("wide", 10_000)
            with build.tools.loadgen_beside("produce", build, ["--topic", "wide", "--rate", 5000, "--record-size", 100, "--duration", 600]) as load:
                try:
                    millrace(build, "backup now")
                    for _ in range(options.repeats):
                        before, puts, age = millrace(build, "backup list"), put_requests(build), 0.0
                        while millrace(build, "backup list") == before:
                            age = max(age, build.metric("millrace_backup_age_seconds"))
                            time.sleep(0.5)
                        table.add("10,000 active partitions, interval 10 s: highest age, s", build.name, age)
                        table.add("10,000 active partitions: writes to the bucket for a point", build.name, put_requests(build) - puts)
                finally:
                    load.kill()


def put_requests(build: Build) -> float:
    return sum(float(line.split()[1]) for line in build.admin("/metrics").splitlines()
               if line.startswith("millrace_remote_requests_total") and json.dumps("put") in line)


ROWS = {"latency": latency, "points": points, "rates": rates, "kafka": kafka, "move": move, "partitions": partitions}


def main() -> None:
    parser = parser_for("bench bucket", __doc__)
    parser.add_argument("--only", nargs="+", choices=list(ROWS), default=list(ROWS))
    parser.add_argument("--records", type=int, default=2_500_000, help="for the rows rates and kafka")
    parser.add_argument("--mb", type=int, default=50, help="the rate of uploads and remote reads in the row latency, in MB/s")
    parser.add_argument("--move-records", type=int, default=12_500_000)
    parser.add_argument("--bucket-dir", type=pathlib.Path, default=pathlib.Path("/dev/shm/millrace-bench-bucket"),
                        help="a new directory for the S3 server, which should not share the broker's disk")
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="a broker setting for the rows latency and rates")
    parser.add_argument("--delay-ms", type=int, default=0, help="delay each request to the S3 server, in a proxy on the client's core")
    parser.add_argument("--volume", action="store_true", help="put the brokers on a simulated cloud volume; needs root")
    add_volume_arguments(parser)
    options = parse_timed(parser, seconds=4)
    if options.bucket_dir.exists():
        parser.error(f"{options.bucket_dir} exists")
    with benchmark(options, "bucket-volume.md" if options.volume else "bucket.md") as ((build, *_), table), contextlib.ExitStack() as stack:
        if options.volume:
            stack.enter_context(limited_volume(build.tools.work_dir, options.gib, options.iops, options.mib << 20))
        for name in options.only:
            ROWS[name](build, options, table)


if __name__ == "__main__":
    main()
