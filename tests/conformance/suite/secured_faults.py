"""A cluster for the fault tests with TLS on every link, SCRAM users and ACLs, and the changes that only such a cluster has."""
import json
import ssl

from . import cluster_faults, families, schemas
from .broker import binary
from .cluster import Cluster, Node, go_on, until
from .report import check, check_equal
from .secured import AUTHORIZER, PLAIN, run, write_properties

PASSWORD, SESSION_MS = "load-s3cret", 15_000
NEW_CERTIFICATE = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]


def replace_file(path, *sources):
    path.with_suffix(".next").write_text("".join(source.read_text() for source in sources))
    path.with_suffix(".next").replace(path)


class SecuredNode(Node):
    """Clients log in on port 9092. Brokers present their certificates on port 9093."""

    def __init__(self, cluster, number, disk_mib):
        super().__init__(cluster, number, disk_mib)
        self.home, self.store = cluster.home, cluster.home / f"store{number}.pem"
        self.certify(cluster.authority)
        self.arguments = ["--listen", f"BROKER://{self.host.ip}:9093", "--join", cluster.bootstrap.replace(":9092", ":9093")]
        self.settings |= {
            "listener.security.protocol.map": "CLIENT:SASL_SSL,BROKER:SSL", "inter.broker.listener.name": "BROKER",
            "ssl.keystore.location": self.store, "ssl.truststore.location": self.home / "trusted.pem",
            "listener.name.broker.ssl.client.auth": "required", "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-512",
            "listener.name.client.plain.sasl.jaas.config": f'{PLAIN} user_admin="{PASSWORD}";',
            "connections.max.reauth.ms": SESSION_MS,
            "authorizer.class.name": AUTHORIZER, "super.users": "User:admin;User:CN=broker",
        }

    def command(self):
        return [f"CLIENT://{part}" if part == self.address else part for part in super().command()]

    def client(self, timeout_s=10):
        connection, context = super().client(timeout_s), ssl.create_default_context(cafile=self.home / "both.pem")
        context.verify_flags = ssl.VERIFY_DEFAULT
        connection.socket = context.wrap_socket(connection.socket, server_hostname=self.host.ip)
        check_equal(schemas.log_in(connection, "admin", PASSWORD)["ErrorCode"], 0, "the login")
        return connection

    def certify(self, authority):
        """Replaces its key store, and returns the new certificate."""
        key, certificate = self.home / "issued.key", self.home / "issued.pem"
        run(*NEW_CERTIFICATE, "-subj", "/CN=broker", "-CA", authority, "-CAkey", authority.with_suffix(".key"), "-keyout", key,
            "-addext", f"subjectAltName=IP:{self.host.ip}", "-addext", "basicConstraints=CA:FALSE", "-out", certificate)
        replace_file(self.store, key, certificate)
        return certificate.read_text()

    def until_presenting(self, certificate):
        until("the new certificate", lambda: ssl.get_server_certificate((self.host.ip, 9092), timeout=10) == certificate)


class SecuredCluster(Cluster):
    """There are two CAs. Clients trust both, and brokers only the current one."""

    @staticmethod
    def install():
        families.need("openssl", "openssl")
        families.tool_command()

    def __init__(self, count, **options):
        super().__init__(count, SecuredNode, **options)
        self.authority, self.next_authority = self.home / "ca1.pem", self.home / "ca2.pem"
        for path in (self.authority, self.next_authority):
            run(*NEW_CERTIFICATE, "-subj", f"/CN={path.stem}", "-keyout", path.with_suffix(".key"), "-out", path)
        replace_file(self.home / "both.pem", self.authority, self.next_authority)
        replace_file(self.home / "trusted.pem", self.authority)
        self.login, self.deleted, self.without_acl = self.login_as("admin", "PLAIN"), [], []

    def client_settings(self, user, mechanism="SCRAM-SHA-512"):
        return {"security.protocol": "SASL_SSL", "ssl.ca.location": str(self.home / "both.pem"), "sasl.mechanism": mechanism,
                "sasl.username": user, "sasl.password": PASSWORD}

    def login_as(self, user, *mechanism):
        return ["--command-config", write_properties(self.home / f"{user}.properties", self.client_settings(user, *mechanism))]

    def driver(self, name, command):
        """Runs cluster_load.py as the new user `name`, who may use only the topic of that name and its groups."""
        self.command("user", "set", name, "--password-stdin", text=PASSWORD)
        for group in (f"of-{name}", "none"):
            self.command("acl", "allow", name, "read", "--group", group)
        self.command("acl", "allow", name, "read,write", "--topic", name)
        until("the ACL on every broker", lambda: all(name in self.topics_of(name, node) for node in self.nodes.values()))
        driver = super().driver(name, command)
        driver.call("configure", settings=self.client_settings(name))
        return driver

    def topics_of(self, user, node, status=0):
        return run(binary(), "topic", "list", "--json", "-b", node.address, *self.login_as(user), status=status)

    def until_whole(self, patience_s=120):
        """Also checks that no fault has undone a revocation."""
        super().until_whole(patience_s)
        for node in self.nodes.values():
            for user in self.deleted:
                check("Authentication failed" in (error := self.topics_of(user, node, status=1)), f"broker {node.id}: {error}")
            for user in self.without_acl:
                check_equal(json.loads(self.topics_of(user, node)), [], f"what {user} sees on broker {node.id}")


def rotate(cluster, nodes, meanwhile):
    """Moves the brokers to the other CA without a restart, then resets their links, so that these need the new certificates."""
    old, new = cluster.authority, cluster.next_authority
    # A broker that presents a new certificate has also read the trust store that was written before it.
    for trusted, signer in [((old, new), old), ((old, new), new), ((new,), new)]:
        replace_file(cluster.home / "trusted.pem", *trusted)
        for node, certificate in [(node, node.certify(signer)) for node in nodes]:
            node.until_presenting(certificate)
        meanwhile()
    cluster.authority, cluster.next_authority = new, old
    cluster_faults.reset(cluster, nodes, meanwhile)


def start_writer(cluster):
    name = f"writer{len(cluster.drivers)}"
    cluster.create_topic(name, len(cluster.nodes))
    writer = cluster.driver(name, families.python("cluster_load.py"))
    writer.call("start", topic=name, partitions=len(cluster.nodes), rate=100, readers=False)
    go_on(writer)
    return name, writer


def until_stopped(writer, meanwhile):
    """Waits until the main load advances and the writer does not, then ends the writer."""
    def is_stopped():
        before = writer.call("look")["acked"]
        for _ in range(5):
            meanwhile()
        return writer.call("look")["acked"] == before
    until("the revoked user stops writing", is_stopped, 2 * SESSION_MS / 1000)
    writer.kill()


def remove_acl(cluster, nodes, meanwhile):
    """A user that is writing loses its ACL while `nodes` are down."""
    name, writer = start_writer(cluster)

    def revoke():
        meanwhile()
        go_on(writer)
        cluster.command("acl", "remove", name, "read,write", "--topic", name)
        until("the writer's error", lambda: "TOPIC_AUTHORIZATION_FAILED" in str(writer.call("look")["wrong"]))
    cluster_faults.kill(cluster, nodes, revoke)
    cluster.without_acl.append(name)
    until_stopped(writer, meanwhile)


def delete_user(cluster, nodes, meanwhile):
    """A user that is writing is deleted while `nodes` are down. Its connections last until they must log in again."""
    name, writer = start_writer(cluster)

    def revoke():
        meanwhile()
        go_on(writer)
        cluster.command("user", "delete", name)
        until("the writer's error", lambda: "Authentication failed" in (cluster.home / f"{name}.log").read_text())
    cluster_faults.kill(cluster, nodes, revoke)
    cluster.deleted.append(name)
    until_stopped(writer, meanwhile)
