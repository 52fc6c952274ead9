"""Starts the containers that the compose file and the rendered Helm chart describe.

The test takes the place of Docker and Kubernetes: it provides the volumes, variables and host names.
"""
import base64
import contextlib
import dataclasses
import json
import os
import pathlib
import re

from ..broker import ROOT
from ..report import check, check_equal
from ..secured import run
from .common import Kcat, from_conda, name_server, need_name_server, private_network, python, with_file
from .image import NAME, Image, backend_of, get, without_io_uring
from .services import publish, published

CHART = ROOT / "deploy/helm/millrace"
DOMAIN = "millrace-nodes.shop.svc.cluster.local"
YAML_TO_JSON = "import json, sys, yaml; json.dump(list(yaml.safe_load_all(sys.stdin)), sys.stdout)"


def tool(name):
    return from_conda("deploy-tools", "kubernetes-helm=4.2.0", "docker-compose=5.5.1") / name


def serve_names(home, hosts, names):
    return name_server(home, zip((host.ip for host in hosts), names, strict=True))


def until_in_sync(container, host):
    container.until("the broker is ready and in sync", lambda: get(host, "/health/ready").strip() == "ready")


def survives_restarts(containers, hosts, client):
    """The cluster accepts and keeps records while each broker in turn is down."""
    client.round_trip()
    for container, host in zip(containers, hosts, strict=True):
        container.stop()
        client.round_trip()
        container.start()
        until_in_sync(container, host)
    state = json.loads(containers[0].run("millrace", "cluster", "--json"))
    check_equal((state["brokers"], state["voters"]), (len(hosts), 3), "brokers and voters")


def compose(home):
    services = json.loads(run(tool("docker-compose"), "-f", ROOT / "deploy/compose.yaml", "config", "--format=json"))["services"]
    image = Image(home)
    need_name_server()
    with private_network(3) as hosts, contextlib.ExitStack() as stack:
        names, containers = stack.enter_context(serve_names(home, hosts, services)), []
        for host, (name, service) in zip(hosts, services.items(), strict=True):
            check_equal(service["image"], NAME, "the image")
            [profile] = [ROOT / "deploy" / it.removeprefix("seccomp=") for it in service["security_opt"] if it.startswith("seccomp=")]
            mounts = {it["target"]: image.volume(it["source"], it["target"]) for it in service["volumes"]} | {"/etc/resolv.conf": names}
            containers.append(stack.enter_context(image.started(
                name, host, json.loads(profile.read_text()), mounts, service["environment"], service["command"], int(service["mem_limit"]))))
        for container, host, service in zip(containers, hosts, services.values(), strict=True):
            until_in_sync(container, host)
            container.run(*service["healthcheck"]["test"][1:])
            check_equal(backend_of(host), "io_uring", "the backend")
            [port] = [it for it in service["ports"] if it["target"] == 19092]
            expected = f"broker {service['environment']['KAFKA_NODE_ID']} at {port['host_ip']}:{port['published']}"
            check(expected in run("kcat", "-L", "-b", f"{host.ip}:{port['target']}"), f"the published port does not advertise {expected}")
        containers[0].run("millrace", "topic", "create", "orders")
        survives_restarts(containers, hosts, Kcat(",".join(services), prefix=with_file(names, "/etc/resolv.conf")))


def parse(text):
    return json.loads(run(python(), "-c", YAML_TO_JSON, stdin=text))


def render(home, values):
    """Lints the chart, checks its objects against Kubernetes' schemas, and returns them by kind and name."""
    (home / "values.json").write_text(json.dumps(values))
    options = [CHART, "--namespace", "shop", "--values", home / "values.json"]
    run(tool("helm"), "lint", "--strict", *options)
    text = run(tool("helm"), "template", "millrace", *options)
    (home / "rendered.yaml").write_text(text)
    run(pathlib.Path(python()).with_name("kubernetes-validate"), "--strict", home / "rendered.yaml")
    return {(it["kind"], it["metadata"]["name"]): it for it in parse(text)}


def secret(objects, name):
    return {key: base64.b64decode(value).decode() for key, value in objects["Secret", name]["data"].items()}


def pod_environment(objects, container, index):
    fields = {"metadata.name": f"millrace-{index}", "metadata.labels['apps.kubernetes.io/pod-index']": index,
              "metadata.labels['topology.kubernetes.io/zone']": f"zone-{index}"}

    def value(variable):
        match variable.get("valueFrom"):
            case {"fieldRef": {"fieldPath": path}}:
                return fields[path]
            case {"secretKeyRef": {"name": name, "key": key}}:
                return secret(objects, name)[key]
        return expand(variable["value"], environment)
    environment = {}
    for it in container["env"]:
        environment[it["name"]] = value(it)
    return environment


def expand(text, environment):
    return re.sub(r"\$\((\w+)\)", lambda found: str(environment[found[1]]), text)


def pod_volume(directory, objects, pod, name):
    """As in Kubernetes, root owns the volume, and the pod has access through fsGroup."""
    directory.mkdir()
    os.chown(directory, 0, pod["securityContext"]["fsGroup"])
    directory.chmod(0o2775)
    match next((it for it in pod["volumes"] if it["name"] == name), None):
        case {"secret": source}:
            files = secret(objects, source["secretName"])
        case {"configMap": source}:
            files = objects["ConfigMap", source["name"]]["data"]
        case _:
            (directory / "lost+found").mkdir(0o700)
            return directory
    for file, text in files.items():
        (directory / file).write_text(text)
        (directory / file).chmod(source.get("defaultMode", 0o644))
    return directory


@dataclasses.dataclass
class Pods:
    containers: list
    hosts: list
    addresses: list
    # For a command that resolves the cluster's names.
    prefix: list
    ca_file: pathlib.Path
    password: str

    def client(self, address, mechanism, user, password, ca_file=None):
        return Kcat(address, "security.protocol=SASL_SSL", f"ssl.ca.location={ca_file or self.ca_file}", f"sasl.mechanism={mechanism}",
                    f"sasl.username={user}", f"sasl.password={password}", "ssl.endpoint.identification.algorithm=https", prefix=self.prefix)


def pod_addresses(objects, hosts):
    """The addresses that the names of the pods resolve to."""
    if objects["Service", "millrace-nodes"]["spec"].get("ipFamilies") != ["IPv6"]:
        return [host.ip for host in hosts]
    addresses = [f"fd77::{number + 1}" for number in range(len(hosts))]
    run("ip", "addr", "add", "fd77::fe/64", "dev", "hub", "nodad")
    for host, address in zip(hosts, addresses, strict=True):
        host.run("ip", "addr", "add", f"{address}/64", "dev", "eth0", "nodad")
    return addresses


@contextlib.contextmanager
def running_pods(home, objects):
    image, stateful_set = Image(home), objects["StatefulSet", "millrace"]["spec"]
    pod, domain = stateful_set["template"]["spec"], f"{stateful_set['serviceName']}.shop.svc.cluster.local"
    [spec] = pod["containers"]
    check_equal((spec["image"], pod["securityContext"]["runAsUser"]), (NAME, image.process["user"]["uid"]), "the image and its user")
    ports = {it["name"]: it["containerPort"] for it in spec["ports"]}
    need_name_server()
    with private_network(stateful_set["replicas"]) as hosts, contextlib.ExitStack() as stack:
        addresses = pod_addresses(objects, hosts)
        records = [(address, f"millrace-{index}.{domain} {domain} millrace.shop.svc") for index, address in enumerate(addresses)]
        names, containers = stack.enter_context(name_server(home, records + publish(stack, objects, addresses))), []
        (home / "hosts").write_text("".join(f"{it['ip']} {' '.join(it['hostnames'])}\n" for it in pod["hostAliases"]))
        for index, host in enumerate(hosts):
            mounts = {it["mountPath"]: pod_volume(home / f"{it['name']}-{index}", objects, pod, it["name"]) for it in spec["volumeMounts"]}
            mounts |= {"/etc/resolv.conf": names, "/etc/hosts": home / "hosts"}
            environment = pod_environment(objects, spec, index)
            containers.append(stack.enter_context(image.started(
                f"pod-{index}", host, without_io_uring(), mounts, environment, [expand(it, environment) for it in spec["args"]])))
            # Kubernetes must not restart a pod that waits for the others.
            probe = spec["startupProbe"]["httpGet"]
            containers[-1].until("the startup probe passes", lambda host=host, probe=probe: get(host, probe["path"], ports[probe["port"]]))
        for container, host in zip(containers, hosts, strict=True):
            until_in_sync(container, host)
            for probe in (spec["livenessProbe"]["httpGet"], spec["readinessProbe"]["httpGet"]):
                check(get(host, probe["path"], ports[probe["port"]]), f"{probe} fails")
        yield Pods(containers, hosts, addresses, with_file(names, "/etc/resolv.conf"), home / "tls-0/ca.crt", environment["ADMIN_PASSWORD"])


def commands_work(container):
    """Each group of commands works in a pod without options."""
    for command, expected in {
        "queue declare jobs": "", "queue list": "jobs", "exchange list": "amq.topic", "mqtt sessions": "", "storage": "", "topic list": "orders",
        "group list": "", "acl list": "", "user list": "", "quota list": "", "connection list": "", "cluster brokers": "serves",
        "config get --broker 0": "node.id", "check": "controller.quorum.voters", "doctor": "9093", "support-bundle --json": '"missing":[]',
    }.items():
        output = container.run("millrace", *command.split())
        check(expected in output.replace(" ", "") and "PRIVATE KEY" not in output, f"millrace {command}: {output}")
    container.run("millrace", "queue", "import", "-", stdin=container.run("millrace", "queue", "export"))


def run_pods(home, objects):
    check_equal((published(objects), [name for kind, name in objects if kind == "Ingress"]), ([], []), "what is published without a request")
    with running_pods(home, objects) as pods:
        containers, hosts, client = pods.containers, pods.hosts, pods.client
        pod_names = [f"millrace-{index}.{DOMAIN}" for index in range(len(hosts))]
        containers[0].run("millrace", "user", "set", "shop", "--password-stdin", stdin="s3cret")
        containers[0].run("millrace", "topic", "create", "orders")
        admin = client("millrace.shop.svc", "PLAIN", "admin", pods.password)
        shop = client(",".join(pod_names), "SCRAM-SHA-512", "shop", "s3cret")
        containers[0].until("admin sees the topic", lambda: "partition 0" in run(*admin.command, "-L"))
        check("authorization failed" in run(*shop.command, "-L"), "a user without an ACL sees the topic")
        containers[0].run("millrace", "acl", "allow", "shop", "all", "--topic", "orders")
        commands_work(containers[0])
        survives_restarts(containers, hosts, shop)


def chart(home):
    run_pods(home, render(home, {}))


def chart_variants(home):
    """Invalid values, then a cluster with Secrets of the operator's and a broker that does not vote."""
    for value, error in (("replicas=2", "controllers=1"), ("controllers=2", "controllers"), ("tls.secret=x", "secret")):
        check(error in run(tool("helm"), "template", CHART, "--set", value, status=1), f"the error for {value} lacks {error}")
    first = render(home, {"controllers": 1, "settings": {"millrace.admin.security.protocol": "SSL"}})
    [spec] = first["StatefulSet", "millrace"]["spec"]["template"]["spec"]["containers"]
    check_equal(spec["readinessProbe"]["httpGet"]["scheme"], "HTTPS", "the probe of an admin port with TLS")
    settings = first["ConfigMap", "millrace"]["data"]["server.properties"].splitlines()
    check({"default.replication.factor=3", "min.insync.replicas=2"} <= set(settings), settings)
    objects = render(home, {
        "replicas": 4, "tls": {"existingSecret": "keys"}, "admin": {"existingSecret": "login"}, "antiAffinity": {"required": False},
        "settings": {"log.retention.bytes": 10_000_000_000, "auto.create.topics.enable": False, "broker.rack": "${env:ZONE}"},
        "env": [{"name": "ZONE", "value": "a"}], "storage": {"className": "fast"}, "podAnnotations": {"team": "shop"},
        "seccompProfile": {"type": "Localhost", "localhostProfile": "millrace.json"}, "updateStrategy": "OnDelete", "amqp": True,
        "mqtt": True,
    })
    check_equal([name for kind, name in objects if kind == "Secret"], [], "the chart's own Secrets")
    settings = objects["ConfigMap", "millrace"]["data"]["server.properties"].splitlines()
    check({"log.retention.bytes=10000000000", "auto.create.topics.enable=false", "millrace.amqp.tls.listen=:5671"} <= set(settings), settings)
    check("millrace.mqtt.tls.listen=:8883" in settings, settings)
    run_pods(home, objects | {("Secret", "keys"): first["Secret", "millrace-tls"], ("Secret", "login"): first["Secret", "millrace-admin"]})
