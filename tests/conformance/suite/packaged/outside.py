"""The ways in from outside: the documented `docker run`, and the chart's Services, Ingress, network policy and ServiceMonitor."""
import base64
import contextlib
import json
import re
import shlex
import shutil

from .. import families, network
from ..broker import ROOT
from ..certificates import CA, Workshop
from ..report import check, check_equal
from ..secured import run
from . import services
from .common import Kcat, private_network, python
from .deployments import CHART, DOMAIN, commands_work, parse, render, running_pods, secret, tool
from .image import NAME, SECCOMP, Image, get

PROTOCOLS = {"kafka": True, "amqp": True, "mqtt": True}
NEW_SECTIONS = ("external", "ingress", "networkPolicy", "serviceMonitor", "ipFamilyPolicy", "ipFamilies", "racksFromZones", "tls.format")


def queue_round_trip(prefix, *arguments):
    check_equal(run(*prefix, python(), families.DRIVERS / "queue_round_trip.py", *arguments).split(), ["amqp", "mqtt"], "the messages")


def docker_run(home):
    manual = (ROOT / "docs/operations/packages.md").read_text().replace("\\\n", "")
    options, arguments = re.search(r"^docker run (.*)", manual, re.MULTILINE)[1].split(NAME)
    image = Image(home)
    python()
    families.need("curl", "curl")
    mounts = {"/var/lib/millrace": image.volume("data", "/var/lib/millrace")}
    with private_network(1) as [host], contextlib.ExitStack() as stack:
        container = stack.enter_context(image.started("broker", host, json.loads(SECCOMP.read_text()), mounts, {}, shlex.split(arguments)))
        for outer, inner in re.findall(r"-p 127\.0\.0\.1:(\d+):(\d+)", options):
            services.forward(stack, ("127.0.0.1", int(outer)), [(host.ip, int(inner))])
        container.until("the console's page", lambda: "<title>Millrace" in get(host, "/", 15672))
        Kcat("127.0.0.1:9092").round_trip()
        queue_round_trip([], "127.0.0.1", 5672, 1883, "guest", "guest")
        check("orders" in run("curl", "-fsS", "--noproxy", "*", "-u", "guest:guest", "http://127.0.0.1:15672/api/console/topics"), "the console's topics")
        check("greetings" in container.run("millrace", "queue", "list"), "a command in the container does not see the queue")


def reach_every_broker(pods, host, ports, ca_file):
    """Clients that know only the outside address use all three protocols. Returns the advertised addresses."""
    pods.containers[0].run("millrace", "topic", "create", "orders", "--partitions", 3)
    client = pods.client(f"{host}:{ports[0]}", "PLAIN", "admin", pods.password, ca_file)
    for partition in range(3):
        run(*client.command, "-p", partition, "-P", stdin=f"{partition}\n")
        check_equal(run(*client.command, "-p", partition, "-C", "-e", "-q"), f"{partition}\n", "the record")
    queue_round_trip(pods.prefix, host, *ports[1:], "admin", pods.password, ca_file)
    metadata = json.loads(run(*client.command, "-L", "-J"))
    check_equal({it["leader"] for it in metadata["topics"][0]["partitions"]}, {0, 1, 2}, "the leaders")
    return sorted(it["name"] for it in metadata["brokers"])


def key_pair(shop, name, names, **more):
    """A Secret of the type kubernetes.io/tls, from a CA of its own."""
    shop.issue(name, shop.issue(f"{name}-ca", None, f"{CA}; keyUsage=keyCertSign"), "subjectAltName=" + ",".join(names))
    files = {"tls.key": shop.path(name, "key"), "tls.crt": shop.path(name, "crt"), **more}
    return {("Secret", name): {"data": {key: base64.b64encode(file.read_bytes()) for key, file in files.items()}}}


def check_policy(objects):
    def ports(peer):
        rules = objects["NetworkPolicy", "millrace"]["spec"]["ingress"]
        return {it["port"] for rule in rules if not rule.get("from") or peer in rule["from"] for it in rule.get("ports", [{"port": "all"}])}

    def namespace(name):
        return {"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": name}}}
    public = {9095, 5671, 8883}
    for peer, more in ((namespace("other"), set()), (namespace("monitoring"), {9644}), (namespace("ingress-nginx"), {15671}),
                       ({"podSelector": {}}, {9092, 15671}), ({"podSelector": objects["StatefulSet", "millrace"]["spec"]["selector"]}, {"all"})):
        check_equal(ports(peer), public | more, f"the ports for {peer}")


def check_ingress_and_monitor(objects, pods):
    def behind(service, name):
        return [it for port in service["spec"]["ports"] if port["name"] == name for it in services.endpoints(objects, service, port, pods.addresses)]

    [rule], monitor = objects["Ingress", "millrace"]["spec"]["rules"], objects["ServiceMonitor", "millrace"]["spec"]
    backend, [scrape] = rule["http"]["paths"][0]["backend"]["service"], monitor["endpoints"]
    curl = ["curl", "-fsS", "--noproxy", "*", "--cacert", pods.ca_file]
    nodes = [json.loads(run(*curl, "--connect-to", f"::[{address}]:{port}", "-H", f"Host: {rule['host']}", "-u", f"admin:{pods.password}",
                            "https://millrace.shop.svc/api/console/session"))["node"]
             for address, port in behind(objects["Service", backend["name"]], backend["port"]["name"])]
    check_equal(nodes, [0, 1, 2], "the nodes behind the Ingress")
    selected = [it for (kind, _), it in objects.items() if kind == "Service" and monitor["selector"]["matchLabels"].items() <= it["metadata"]["labels"].items()]
    pages = [run(*curl, f"{scrape['scheme']}://[{address}]:{port}{scrape['path']}") for it in selected for address, port in behind(it, scrape["port"])]
    check_equal(["millrace_io_backend" in page for page in pages], [True] * 3, "the scraped brokers")


def chart_load_balancers(home):
    """The manual's examples on IPv6, with racks and an ordinary TLS Secret."""
    families.need("curl", "curl")
    [values] = parse("".join(re.findall(r"```yaml\n(.*?)```", (ROOT / "docs/operations/kubernetes.md").read_text(), re.DOTALL)))
    objects = render(home, values | {"ipFamilies": ["IPv6"], "racksFromZones": True, "serviceMonitor": {"enabled": True, "labels": {"release": "p"}},
                                     "tls": {"existingSecret": "broker", "format": "kubernetes"}})
    names = [f"DNS:{it}" for it in (DOMAIN, f"*.{DOMAIN}", "millrace.shop.svc", "mq.example.com", "*.mq.example.com")]
    objects |= key_pair(Workshop(home), "broker", names, **{"ca.crt": home / "broker-ca.crt"})
    check_policy(objects)
    check_equal([it["spec"]["loadBalancerSourceRanges"] for it in services.published(objects)], [["203.0.113.0/24"]] * 4, "the allowed sources")
    with running_pods(home, objects) as pods:
        brokers = reach_every_broker(pods, "mq.example.com", (9095, 5671, 8883), pods.ca_file)
        check_equal(brokers, [f"millrace-{it}.mq.example.com:9095" for it in range(3)], "the advertised addresses")
        racks = [it["rack"] for it in json.loads(pods.containers[0].run("millrace", "cluster", "brokers", "--json"))]
        check_equal(racks, ["zone-0", "zone-1", "zone-2"], "the racks")
        check_ingress_and_monitor(objects, pods)
        commands_work(pods.containers[1])


def chart_node_ports(home):
    """Outside clients get a certificate of their own, from a Secret without ca.crt."""
    objects = render(home, {"external": PROTOCOLS | {"type": "NodePort", "host": network.OWN_IP, "tlsSecret": "public"},
                            "settings": {"millrace.management.allowed.hosts": "console.test"}})
    with running_pods(home, objects | key_pair(Workshop(home), "public", [f"IP:{network.OWN_IP}"])) as pods:
        brokers = reach_every_broker(pods, network.OWN_IP, (30090, 30091, 30092), home / "public-ca.crt")
        check_equal(brokers, [f"{network.OWN_IP}:{port}" for port in (30093, 30094, 30095)], "the advertised addresses")
        check("orders" in run(*pods.client("millrace.shop.svc", "PLAIN", "admin", pods.password).command, "-L"), "a client inside")
        commands_work(pods.containers[2])


def chart_upgrades(home):
    """Renders a copy of the chart that looks up its Secrets in a value instead of in a cluster."""
    chart = shutil.copytree(CHART, home / "chart")
    secrets = chart / "templates/secrets.yaml"
    secrets.write_text(secrets.read_text().replace('lookup "v1" "Secret" .Release.Namespace', "index .Values.global"))

    def upgrade(installed, values, status=0):
        found = {name: installed.get(("Secret", name), {}) for name in ("millrace-tls", "millrace-admin")}
        text = run(tool("helm"), "template", "millrace", chart, "-n", "shop", "--set-json", f"global={json.dumps(found)}", "--set", values, status=status)
        return text if status else {(it["kind"], it["metadata"]["name"]): it for it in parse(text)}
    plain, publish = upgrade({}, "amqp=true"), "external.kafka=true,external.host=mq.test"
    # With --reuse-values, an older release has none of these sections.
    check_equal(upgrade(plain, "amqp=true," + ",".join(f"{it}=null" for it in NEW_SECTIONS)), plain, "the objects without the newer values")
    del plain["Secret", "millrace-tls"]["metadata"]["annotations"]
    check_equal(secret(upgrade(plain, f"{publish},external.tlsSecret=public"), "millrace-tls"), secret(plain, "millrace-tls"), "the kept Secret")
    public = upgrade({}, publish)
    check_equal(upgrade(public, publish), public, "the objects after an upgrade without changes")
    names = run("openssl", "x509", "-noout", "-ext", "subjectAltName", stdin=secret(public, "millrace-tls")["tls-combined.pem"])
    check("DNS:mq.test, DNS:*.mq.test" in names, names)
    for installed, values, error in (
        (plain, publish, "set external.tlsSecret"), ({}, "external.amqp=true", "set external.host"), ({}, "ingress.enabled=true", "set ingress.host"),
        ({}, "external.kafka=true,external.host=10.77.0.1", "must be a DNS name"), ({}, "tls.format=kubernetes", "needs tls.existingSecret"),
        ({}, publish + ",external.type=NodePort,external.sourceRanges={10.77.0.0/24}", "needs external.type=LoadBalancer"),
        ({}, "ingress.enabled=true,ingress.host=a.test,networkPolicy.enabled=true", "set networkPolicy.console"),
    ):
        check(error in upgrade(installed, values, 1), f"the error for {values} lacks {error}")
