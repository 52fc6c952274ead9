"""Clusters of three with TLS between the brokers: one from `millrace security init`, and one that is secured while it runs."""
import contextlib
import json
import shutil
import ssl
import subprocess

from . import families
from .broker import binary, free_address
from .cluster import until
from .report import check, check_equal
from .secured import AUTHORIZER, SCRAM, STORE_PASSWORD, Configured, run, write_properties

HOSTS = ["127.0.0.11", "127.0.0.12", "127.0.0.13"]


@contextlib.contextmanager
def running(nodes):
    try:
        for node in nodes:
            node.spawn()
        for node in nodes:
            node.until_ready()
        yield
    except Exception:
        print(*(f"---- {node.log_path.name}\n{node.log_tail(15)}" for node in nodes), sep="\n")
        raise
    finally:
        for node in nodes:
            node.close()


@contextlib.contextmanager
def load(settings, topic, read):
    """Writes meanwhile. Afterwards every record must have been acknowledged, and `read` must find each once."""
    command = [*families.python("secured_client.py"), "load", json.dumps(settings), topic]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True) as writer:
        try:
            until("the first records", read)
            yield
            counts = json.loads(writer.communicate("", timeout=90)[0])
        finally:
            writer.kill()
    check_equal(counts["acknowledged"], counts["sent"], "acknowledged records")
    check(sorted(map(int, read())) == list(range(counts["sent"])), "the topic does not have each record once")


def kcat(settings, *arguments, **options):
    return run("kcat", *(f"-X{key}={value}" for key, value in settings.items()), *arguments, **options)


def until_whole(*connection):
    def is_whole():
        done = subprocess.run([binary(), "cluster", "--json", *map(str, connection)], capture_output=True, text=True, check=False)
        state = json.loads(done.stdout or "{}")
        return state.get("brokers") == 3 == state["voters"] and not state["fenced_brokers"] and not state["under_replicated"]
    until("a whole cluster", is_whole, 60)


def initialized(home):
    out, port = home / "init", int(free_address().split(":")[1])
    run(binary(), "security", "init", *HOSTS, "--out", out, "--port", port)
    nodes = [Configured(home / f"node{at}", out / host / "server.properties", f"{host}:{port}", "--set", f"millrace.audit.log={home}/audit{at}")
             for at, host in enumerate(HOSTS)]
    admin = ["--command-config", out / "admin.properties"]
    with running(nodes):
        until_whole(*admin)
        password = json.loads(run(binary(), "user", "set", "app", "--json", *admin))[0]["password"]
        run(binary(), "user", "set", "temp", "--password-stdin", *admin, stdin=password)
        run(binary(), "topic", "create", "orders", "--partitions", 3, *admin)
        for user in ("app", "temp"):
            run(binary(), "acl", "allow", user, "read,write", "--topic", "ord", "--prefix", *admin)
        app = {"bootstrap.servers": ",".join(node.address for node in nodes), "security.protocol": "SASL_SSL", "ssl.ca.location": str(out / "ca.pem"),
               "sasl.mechanism": "SCRAM-SHA-512", "sasl.username": "app", "sasl.password": password}
        temp = ["--command-config", write_properties(home / "temp.properties", {**app, "sasl.username": "temp"})]
        with load(app, "orders", lambda: kcat(app, "-Ceq", "-t", "orders", "-X", "fetch.wait.max.ms=10").split()):
            forwarded_requests(home, nodes, admin, temp)
            rotate(out, nodes[0])
            nodes[1].kill()
            run(binary(), "acl", "remove", "temp", "read,write", "--topic", "ord", "--prefix", *admin)
            check("missing rule: Allow User:temp" in run(binary(), "acl", "explain", "temp", "write", "--topic", "orders", *admin, status=1), "explain")
            run(binary(), "user", "delete", "temp", *admin)
            nodes[1].start()
            for node in nodes:
                check("Authentication failed" in run(binary(), "topic", "list", *temp, "-b", node.address, status=1), "a deleted user")
            until_whole(*admin)
        for node in nodes:
            check_equal(node.stop(), 0, "the exit status")
        # Alone, it cannot know whether its ACLs and users are current.
        logged = nodes[0].log_path.stat().st_size
        nodes[0].spawn()
        until("its listener", lambda: b"listening" in nodes[0].log_path.read_bytes()[logged:])
        as_app = ["--command-config", write_properties(home / "app.properties", app), "-b", nodes[0].address]
        def disconnects():
            check("Authentication failed" not in run(binary(), "topic", "list", *as_app, status=1), "a valid password is refused")
            return "does not have the current ACLs" in nodes[0].log_tail()
        until("it disconnects the user", disconnects)
        run(binary(), "topic", "list", *admin, "-b", nodes[0].address, status=0)
    events = [json.loads(line) for at in range(3) for line in (home / f"audit{at}").read_text().splitlines()]
    expected = {"login", "login_failed", "denied", "topic_created", "acl_created", "acl_deleted", "credential_set", "credential_deleted", "settings_changed"}
    check_equal({event["event"] for event in events}, expected, "the events of the audit log")
    check_equal({(it["topic"], it["principal"]) for it in events if it["event"] == "topic_created"},
                {("orders", "User:admin"), *((f"temp{at}", "User:temp") for at in range(3))}, "who created topics")
    dumped = run(binary(), "dump-log", "--values", *(nodes[0].data_dir / "__cluster_metadata-0").glob("*.log"))
    check("[secret hidden]" in dumped and "stored_key" not in dumped, "dump-log shows credentials")
    check(password not in json.dumps(events) + "".join(node.log_path.read_text() for node in nodes), "a log has a password")


def forwarded_requests(home, nodes, admin, temp):
    """Two of the brokers forward these to the controller, which must go by the client's rights and not by theirs."""
    for node in nodes:
        check("FAILED); the broker's log" in run(binary(), "topic", "create", "other", *temp, "-b", node.address, status=1), "a topic without an ACL")
    check("no request needs" in run(binary(), "acl", "allow", "temp", "write", "--group", "g", *admin, status=1), "a useless ACL")
    run(binary(), "acl", "allow", "temp", "create,describe", "--topic", "temp", "--prefix", *admin)
    for at, node in enumerate(nodes):
        run(binary(), "topic", "create", f"temp{at}", *temp, "-b", node.address)
    run(binary(), "topic", "alter", "temp0", "--set", "retention.ms=1d", *admin)


def rotate(out, node):
    """Replaces the certificate with one that is valid for a day."""
    host, port = node.address.split(":")
    def served():
        return ssl.get_server_certificate((host, int(port)))
    before, store = served(), out / host / "broker.pem"
    run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", 1, "-subj", "/CN=broker", "-CA", out / "ca.pem", "-CAkey", out / "ca.key",
        "-addext", f"subjectAltName=IP:{host}", "-addext", "basicConstraints=CA:FALSE", "-keyout", out / "new.key", "-out", out / "new.pem")
    def expiry():
        return next(line for line in node.admin("/metrics")[1].splitlines() if line.startswith('millrace_certificate_expiry_timestamp_seconds{listener="CLIENT"}'))
    expired_before = expiry()
    store.write_text((out / "new.key").read_text())
    until("a warning about the missing certificate", lambda: "cannot reload" in node.log_tail())
    check_equal(served(), before, "the certificate after a bad replacement")
    (out / "both.pem").write_text((out / "new.key").read_text() + (out / "new.pem").read_text())
    shutil.move(out / "both.pem", store)
    until("the new certificate", lambda: served() != before)
    check(expiry() < expired_before, "the metric has not followed")


def secured_while_running(home):
    """Three rolling restarts: add a listener with TLS and SCRAM, move the brokers to it, then remove the plaintext one and enforce ACLs."""
    plain, secure = ([free_address() for _ in range(3)] for _ in range(2))
    jaas = f'{SCRAM} username="broker" password="broker-s3cret";'
    added = {"ssl.keystore.location": home / "broker.jks", "ssl.keystore.password": STORE_PASSWORD, "ssl.truststore.location": home / "trust.jks",
             "sasl.enabled.mechanisms": "SCRAM-SHA-256", "sasl.mechanism.inter.broker.protocol": "SCRAM-SHA-256",
             "listener.name.sasl_ssl.scram-sha-256.sasl.jaas.config": jaas}
    moved = {**added, "security.inter.broker.protocol": "SASL_SSL"}
    enforced = {**moved, "authorizer.class.name": AUTHORIZER, "super.users": "User:broker"}
    nodes = [Configured(home / f"rolled{at}", home / f"rolled{at}.properties", plain[at], "--join", ",".join(plain)) for at in range(3)]
    def configure(at, settings, *names):
        listeners = ",".join(f"{name}://{(plain if name == 'PLAINTEXT' else secure)[at]}" for name in names)
        write_properties(nodes[at].file, {"node.id": at + 1, "listeners": listeners, "min.insync.replicas": 2, **settings})
    def roll(connection, settings, *names):
        for at, node in enumerate(nodes):
            check_equal(node.stop(), 0, "the exit status")
            configure(at, settings, *names)
            node.start()
            until_whole(*connection)
    for at in range(3):
        configure(at, {}, "PLAINTEXT")
    app = {"bootstrap.servers": ",".join(secure), "security.protocol": "SASL_SSL", "ssl.ca.location": str(home / "ca.pem"),
           "sasl.mechanism": "SCRAM-SHA-256", "sasl.username": "broker", "sasl.password": "broker-s3cret"}
    in_plaintext, with_login = ["-b", ",".join(plain)], ["--command-config", write_properties(home / "rolled.properties", app)]
    with running(nodes):
        until_whole(*in_plaintext)
        run(binary(), "topic", "create", "kept", "--partitions", 3, *in_plaintext)
        run(binary(), "user", "set", "broker", "--password-stdin", *in_plaintext, stdin="broker-s3cret")
        roll(in_plaintext, added, "PLAINTEXT", "SASL_SSL")
        with load(app, "kept", lambda: kcat(app, "-Ceq", "-t", "kept", "-X", "fetch.wait.max.ms=10").split()):
            roll(with_login, moved, "PLAINTEXT", "SASL_SSL")
            roll(with_login, enforced, "SASL_SSL")
