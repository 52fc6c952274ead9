"""What an operator does with Kafka's tools on three brokers, and what they print."""
import json
import re
import time

from . import families, transaction_rules
from .cluster import until
from .java_tools import TOOLS

CLASSES = {
    "topics": "TopicCommand", "configs": "ConfigCommand", "console-producer": "ConsoleProducer", "console-consumer": "consumer.ConsoleConsumer",
    "reassign-partitions": "reassign.ReassignPartitionsCommand", "leader-election": "LeaderElectionCommand", "cluster": "ClusterTool",
    "metadata-quorum": "MetadataQuorumCommand", "features": "FeatureCommand", "log-dirs": "LogDirsCommand", "get-offsets": "GetOffsetShell",
    "delete-records": "DeleteRecordsCommand", "consumer-groups": "consumer.group.ConsumerGroupCommand", "transactions": "TransactionsCommand",
    "client-metrics": "ClientMetricsCommand", "groups": "GroupsCommand", "console-share-consumer": "consumer.ConsoleShareConsumer",
    "share-groups": "consumer.group.ShareGroupCommand", "streams-application-reset": "StreamsResetter", "acls": "AclCommand",
}
# Ids, paths, and where in Java something was thrown or logged.
NEVER_SAME = r"(?<![\w.-])(?=\S*[a-z])(?=\S*[A-Z])[\w-]{21}[AQgw](?![\w.-])|/\S*?millrace-cluster-\w+|^\s+(at |\.\.\. ).*|^\[[^]]*\] (WARN|ERROR).*"
# Apache Kafka answers a change before its brokers know of it.
SETTLE_S = 1
# Its controller makes a dynamic default of its own min.insync.replicas.
COPIED_MIN_ISR = r"DYNAMIC_DEFAULT_BROKER_CONFIG:min.insync.replicas=2, "


class Session:
    def __init__(self, cluster):
        self.cluster, self.printed = cluster, {}
        self.driver = cluster.driver("tools", families.tool_command())

    def call(self, line, text=""):
        tool, *arguments = line.split()
        server = ["--bootstrap-server", self.cluster.nodes[1].address]
        arguments = [*arguments, *server] if tool == "cluster" else [*server, *arguments]
        reply = self.driver.call("tool", **{"class": TOOLS + CLASSES[tool], "arguments": arguments, "input": text})
        return f"{reply['output']}\nstatus {reply['status']}"

    def step(self, line, without=r"\0", text=""):
        time.sleep(SETTLE_S)
        self.note(line, re.sub(without, "", self.call(line, text), flags=re.MULTILINE))

    def note(self, line, output):
        output = re.sub(r"(?<=Isr: )[\d,]+", lambda found: ",".join(sorted(found[0].split(","))), output)
        lines = (" ".join(each.split()) for each in re.sub(NEVER_SAME, "", output, flags=re.MULTILINE).splitlines())
        self.printed[f"{len(self.printed) + 1}: kafka-{re.sub(NEVER_SAME, '', line)}"] = sorted(filter(None, lines))

    def file(self, **content):
        path = self.cluster.home / "input.json"
        path.write_text(json.dumps({"version": 1, **content}))
        return path

    def run(self):
        for part in (self.topics, self.moves, self.quorum, self.settings, self.modern_groups, self.groups, self.members, self.transactions, self.rules, self.outage):
            part()
        return self.printed

    def topics(self):
        self.step("topics --create --topic t --replica-assignment 1:2:3,2:3:1 --config min.insync.replicas=2")
        self.step("topics --create --topic pair --replica-assignment 1:2 --config min.insync.replicas=1")
        self.step("topics --create --topic many --replication-factor 4", " or some brokers .* cordoned")
        self.step("topics --create --topic odd --replica-assignment 1:9")
        self.step("topics --alter --topic t --partitions 3 --replica-assignment 1:2:3,2:3:1,3:1:2")
        self.step("console-producer --topic t --sync --reader-property parse.key=true", text="".join(f"{n}\t{n}\n" for n in range(30)))
        self.step("topics --describe --topic t")
        self.step("topics --describe --topics-with-overrides --exclude-internal")
        for time_asked in ("", " --time earliest", " --time 1", " --time 9999999999999"):
            self.step(f"get-offsets --topic t{time_asked}")
        told = json.loads(re.search(r"^\{.*", self.call("log-dirs --describe --topic-list t"), re.MULTILINE)[0])
        self.note("log-dirs --describe", "\n".join(f"{broker['broker']} {each['error']} {partition}" for broker in told["brokers"]
                                                   for each in broker["logDirs"] for partition in each["partitions"]))
        verifier = self.cluster.program("verifier", families.tool_process(
            TOOLS + "ReplicaVerificationTool", "--broker-list", self.cluster.bootstrap, "--topics-include", "t", "--time", -2, "--report-interval-ms", 1_000))
        found = until("a verification", lambda: re.search(r"(max lag is \d+) .*( among \d+ partitions)", verifier.out.read_text()))
        verifier.close()
        self.note("replica-verification", found[1] + found[2])

    def moves(self):
        # Where they are to go is chance.
        self.step(f"reassign-partitions --generate --broker-list 1,2,3 --topics-to-move-json-file {self.file(topics=[{'topic': 'pair'}])}", r'(?s)Proposed.*\}|"log_dirs":[^]]*')
        plan = self.file(partitions=[{"topic": "pair", "partition": 0, "replicas": [3, 2]}])
        self.step(f"reassign-partitions --execute --reassignment-json-file {plan} --throttle 1000000")
        self.step("configs --describe --topic pair", COPIED_MIN_ISR)
        until("the move", lambda: not self.cluster.ask("reassign"))
        self.step(f"reassign-partitions --verify --reassignment-json-file {plan}")
        self.step("topics --describe --topic pair")
        self.step(f"reassign-partitions --cancel --reassignment-json-file {plan}")

    def quorum(self):
        # Who leads is chance, and Kafka's voters have a port of their own and, named in its settings, no directory.
        self.step("metadata-quorum describe --status", r'(?<=:) +-?\d+$|:909\d|"directoryId": [^,]*, ')
        self.step("metadata-quorum describe --replication", r"(?<=^\d)\s.*")
        # Those that only one of them has, can turn off, or raises at first use (share.version).
        self.step("features describe", r"Epoch: \d+|^Feature: (share|millrace|eligible|kraft).*")
        self.step("features upgrade --metadata 4.4 --dry-run")
        self.step("features upgrade --feature nothing=1", r"(?<=to 1\.).*")
        self.step("features downgrade --feature transaction.version=1 --dry-run")
        self.step("features disable --feature transaction.version --dry-run")
        self.step("cluster cluster-id")
        self.step("cluster unregister --id 9")

    def settings(self):
        self.step("configs --alter --topic t --add-config retention.ms=x")
        for entity, setting in (("--topic pair", "compression.type=zstd"), ("--topic pair", "min.cleanable.dirty.ratio=0.50"), ("--user u", "request_percentage=50"),
                                ("--group g", "consumer.session.timeout.ms=50000"),
                                ("--broker 2", "log.cleaner.backoff.ms=200"), ("--client c", "producer_byte_rate=1000"),
                                ("--ip 10.0.0.9", "connection_creation_rate=5")):
            self.step(f"configs --alter {entity} --add-config {setting}")
            self.step(f"configs --describe {entity}", COPIED_MIN_ISR)
            self.step(f"configs --alter {entity} --delete-config {setting.split('=')[0]}")
        self.step("configs --alter --broker-defaults --add-config log.retention.ms=99999999")
        self.step("configs --describe --broker-defaults", r"^ *min.insync.replicas=.*")
        # One setting is ours, and of three Kafka does not tell the coarser key that their default comes from.
        self.step("configs --describe --all --topic pair", COPIED_MIN_ISR + r"|^ *(?:durability|millrace\.[a-z.]+)=.*|DEFAULT_CONFIG:log.(roll.*hours|flush.scheduler.*ms)=\d+")
        self.step("configs --alter --broker-defaults --delete-config log.retention.ms")
        self.step("acls --list")
        self.step("client-metrics --alter --name m --metrics org.apache.kafka.producer. --interval 1000 --match client_id=a.*")
        self.step("client-metrics --alter --name m --match nothing=a")
        for verb in ("--list", "--describe --name m", "--delete --name m", "--list"):
            self.step(f"client-metrics {verb}")

    def modern_groups(self):
        self.step("console-consumer --include t --group c --from-beginning --max-messages 30 --command-property group.protocol=consumer")
        self.step("configs --alter --group s --add-config share.auto.offset.reset=earliest")
        self.step("console-share-consumer --topic t --group s --max-messages 30")
        self.step("groups --list")
        for verb in ("--describe --group c", "--describe --group c --state", "--delete --group c"):
            self.step(f"consumer-groups {verb}", r"\S+:9092 +\(\d\)")
        # Kafka tells a start of 0 here, beside a lag of 0.
        self.step("share-groups --describe --group s", r"\d+(?= +0 *$)")
        for verb in ("--list --state", "--reset-offsets --group s --topic t --to-earliest --execute", "--describe --group s",
                     "--delete-offsets --group s --topic t", "--describe --group s", "--delete --group s"):
            self.step(f"share-groups {verb}")

    def groups(self):
        self.step("console-consumer --topic t --group g --from-beginning --max-messages 30 --command-property group.protocol=classic")
        self.step("groups --list")
        for verb in ("--list --state --type", "--describe --group g", "--describe --group g --members", "--describe --group nobody",
                     "--reset-offsets --group g --topic t --to-datetime 2020-01-01T00:00:00.000 --dry-run", "--reset-offsets --group g --all-topics --by-duration PT0S --dry-run",
                     "--reset-offsets --group g --topic t --shift-by -2 --execute", "--delete-offsets --group g --topic t:1",
                     "--describe --group g", "--delete --group g", "--delete --group g"):
            self.step(f"consumer-groups {verb}")
        self.step(f"delete-records --offset-json-file {self.file(partitions=[{'topic': 't', 'partition': 0, 'offset': 2}])}")

    def members(self):
        """A group with a member that has read everything."""
        member = self.cluster.program("member", ["kcat", "-b", self.cluster.bootstrap, "-X", "auto.offset.reset=earliest", "-X", "auto.commit.interval.ms=100", "-G", "live", "t"])
        until("its commits", lambda: sum(row["committed"] or 0 for row in self.cluster.command("group", "lag")) == 30)
        for verb in ("--describe --group live", "--describe --group live --members --verbose", "--describe --group live --state", "--list --state stable",
                     "--list --type consumer", "--delete --group live", "--delete-offsets --group live --topic t",
                     "--reset-offsets --group live --topic t --to-earliest --execute"):
            self.step(f"consumer-groups {verb}", r"rdkafka-[-0-9a-f]{36}|\S+:9092 +\(\d\)")
        self.step("streams-application-reset --application-id live --input-topics t", r"rdkafka-[-0-9a-f]{36}|t-\d")
        member.stop()
        self.step("streams-application-reset --application-id live --input-topics t")
        self.step("consumer-groups --describe --group live")

    def transactions(self):
        self.step("topics --create --topic open --replica-assignment 1:2:3")
        writer = transaction_rules.Writer(self.cluster, "open", "open", bumps=False)
        writer.play("init add write")
        # Which broker coordinates, producer ids, times.
        chance = r"(?<=^open)\s+\d\s+\d+|^\d\s+open\s+\d+|^\d+|\d{13}(\s+-?\d+)?"
        for verb in ("list --transactional-id-pattern o.*", "describe --transactional-id open", "describe-producers --topic open --partition 0",
                     "find-hanging --broker-id 1", "abort --topic open --partition 0 --start-offset 0", "describe-producers --topic open --partition 0",
                     "forceTerminateTransaction --transactionalId open", "list"):
            self.step(f"transactions {verb}", chance)

    def rules(self):
        self.printed.update(transaction_rules.answers(self.cluster))
        self.step("topics --create --topic cleaned --replica-assignment 1:2:3 --config cleanup.policy=compact --config segment.ms=500"
                  " --config min.cleanable.dirty.ratio=0 --config delete.retention.ms=100")
        self.printed["what compaction leaves"] = transaction_rules.survivors(self.cluster)

    def outage(self):
        self.cluster.nodes[3].stop()
        self.step("cluster list-endpoints --include-fenced-brokers")
        self.step("topics --describe --topic t --under-replicated-partitions")
        self.step("topics --describe --topic t --at-min-isr-partitions")
        self.step("topics --describe --unavailable-partitions")
        self.step("leader-election --election-type preferred --topic t --partition 2")
        self.step("topics --create --topic one --replica-assignment 1 --config min.insync.replicas=1")
        plan = self.file(partitions=[{"topic": "one", "partition": 0, "replicas": [3]}])
        self.step(f"reassign-partitions --execute --reassignment-json-file {plan}")
        self.step("reassign-partitions --list")
        self.cluster.start(self.cluster.nodes[3])
        self.cluster.until_whole()
        self.step("leader-election --election-type preferred --topic t --partition 2")
        self.step("leader-election --election-type unclean --topic t --partition 2")
        self.step("topics --describe --topic t")
        self.step("topics --delete --topic pair")
        self.step("topics --list --exclude-internal")
