"""Secured brokers for the tests of links, and the manual's commands for them."""
import json
import shlex

from . import families, markdown
from .broker import binary, free_address
from .cluster import until
from .report import check_equal
from .secured import AUTHORIZER, SCRAM, STORE_PASSWORD, ConfiguredKafka, run, write_properties
from .secured_clusters import kcat

PASSWORD = "link-s3cret"


class OlderKafka(ConfiguredKafka):
    """Apache Kafka 3.9."""

    def command(self):
        pom, libs = families.DRIVERS / "java/kafka-3.9-pom.xml", families.CACHE / "kafka-3.9"
        maven = [families.need("mvn", "maven"), "-q", "-B", "-f", pom, "dependency:copy-dependencies", f"-DoutputDirectory={libs}"]
        families.once(libs / ".installed", [pom], lambda: families.run(maven))
        java = ["java", "-Xmx512m", "-XX:TieredStopAtLevel=1", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error", "-cp", f"{libs}/*"]
        if not self.data_dir.exists():
            run(*java, "kafka.tools.StorageTool", "format", "-t", "MkU3OEVBNTcwNTJENDM2Qg", "-c", self.file)
        return [*java, "kafka.Kafka", str(self.file)]


class Site:
    """One broker. Its plaintext listener is for a super user. The other needs a certificate, and a SCRAM login that lasts 5 s."""

    def __init__(self, kind, home, name):
        self.home, (self.address, self.secure, controller) = home, (free_address() for _ in range(3))
        single = {f"{topic}.{key}": 1 for topic in ("offsets.topic", "transaction.state.log", "share.coordinator.state.topic")
                  for key in ("num.partitions", "replication.factor")}
        self.node = kind(home / name, write_properties(home / f"{name}-server.properties", {
            "node.id": 1, "process.roles": "broker,controller", "controller.quorum.voters": f"1@{controller}", "controller.listener.names": "CONTROLLER",
            "listeners": f"PLAINTEXT://{self.address},SASL_SSL://{self.secure},CONTROLLER://{controller}", "log.dirs": home / name,
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SASL_SSL:SASL_SSL,CONTROLLER:PLAINTEXT", "sasl.enabled.mechanisms": "SCRAM-SHA-256",
            "listener.name.sasl_ssl.scram-sha-256.sasl.jaas.config": f"{SCRAM};", "listener.name.sasl_ssl.ssl.client.auth": "required",
            **self.stores("broker.jks"), "connections.max.reauth.ms": 5_000, "authorizer.class.name": AUTHORIZER, "super.users": "User:ANONYMOUS",
            **single, "transaction.state.log.min.isr": 1, "share.coordinator.state.topic.min.isr": 1, "group.initial.rebalance.delay.ms": 0,
            # Otherwise a killed Kafka forgets the DeleteRecords of its last minute.
            "log.flush.start.offset.checkpoint.interval.ms": 500, "log.initial.task.delay.ms": 0,
            "log.retention.ms": 86_400_000 + len(name), "millrace.link.sync.interval.ms": 500, "millrace.audit.log": home / f"{name}.audit",
        }), self.address)

    def stores(self, key_store):
        return {"ssl.keystore.location": self.home.parent / key_store, "ssl.keystore.password": STORE_PASSWORD,
                "ssl.truststore.location": self.home.parent / "trust.jks"}

    def profile(self, file, password=PASSWORD):
        """Java's settings for the user `link`."""
        return write_properties(self.home / file, {
            "bootstrap.servers": self.secure, "security.protocol": "SASL_SSL", "sasl.mechanism": "SCRAM-SHA-256",
            "sasl.jaas.config": f'{SCRAM} username="link" password="{password}";', **self.stores("ann.p12")})

    def app(self):
        """librdkafka's settings for the user `app`."""
        files = {f"ssl.{key}.location": str(self.home.parent / file) for key, file in (("ca", "ca.pem"), ("key", "ann.key"), ("certificate", "ann.pem"))}
        return {"bootstrap.servers": self.secure, "security.protocol": "SASL_SSL", "sasl.mechanism": "SCRAM-SHA-256", "sasl.username": "app",
                "sasl.password": PASSWORD, **files}

    def do(self, line, stdin="", status=0):
        output = run(binary(), *shlex.split(line), "-b", self.address, "--json", stdin=stdin, status=status)
        return output if status else json.loads(output)

    def add_user(self, name, *rules):
        self.do(f"user set {name} --password-stdin", stdin=PASSWORD)
        for rule in rules:
            self.do(f"acl allow {name} {rule}")

    def write(self, topic, lines, *arguments):
        kcat({"bootstrap.servers": self.address}, "-P", "-t", topic, *arguments, stdin="".join(f"{line}\n" for line in lines))

    def read(self, topic, form="%p %o %T %k %s"):
        return kcat({"bootstrap.servers": self.address, "fetch.wait.max.ms": 10}, "-Ceq", "-t", topic, "-f", form + r"\n").splitlines()

    def until_same(self, source, topic):
        until(f"the same records in {topic}", lambda: sorted(self.read(topic)) == sorted(source.read(topic)), 60)

    def topic(self, link, name):
        return next(it for it in self.do(f"link status {link}")["topics"] if it["topic"] == name)

    def restart(self):
        self.node.kill()
        self.node.start()


def block(page, text):
    found = [it for it in markdown.blocks(page) if text in it.text]
    check_equal(len(found), 1, f"the blocks of {page} with {text!r}")
    return found[0]


def follow(page, text, home, profile="", source="", status=0):
    """Runs the block of a page that has this text, with the profiles in `home`."""
    script = f'cd {home}; millrace() {{ {binary().resolve()} "$@"; }}\n' + block(page, text).text.replace("kafka1:9092", source)
    return run("env", f"XDG_CONFIG_HOME={home}", f"MILLRACE_PROFILE={profile}", "bash", "-ec", script, status=status)
