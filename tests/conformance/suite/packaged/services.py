"""Takes the place of Kubernetes' load balancers and node ports, on the private network."""
import contextlib
import itertools
import select
import socket
import socketserver
import threading

from .. import network
from ..secured import run

HOSTNAME = "external-dns.alpha.kubernetes.io/hostname"


class Forwarder(socketserver.ThreadingTCPServer):
    """Passes each connection to the next of its targets."""
    daemon_threads = True

    def __init__(self, address, targets):
        super().__init__(address, socketserver.BaseRequestHandler)
        self.targets = itertools.cycle(targets)

    def finish_request(self, request, _address):
        with contextlib.suppress(OSError), socket.create_connection(next(self.targets)) as target:
            while True:
                for source in select.select([request, target], [], [])[0]:
                    if not (data := source.recv(65536)):
                        return
                    (target if source is request else request).sendall(data)


def forward(stack, address, targets):
    server = stack.enter_context(Forwarder(address, targets))
    threading.Thread(target=server.serve_forever, daemon=True).start()
    stack.callback(server.shutdown)


def endpoints(objects, service, port, addresses):
    """The addresses and ports of the pods behind a port of a Service."""
    template = objects["StatefulSet", "millrace"]["spec"]["template"]
    [number] = [it["containerPort"] for it in template["spec"]["containers"][0]["ports"] if port.get("targetPort", port["port"]) in it.values()]
    labels = [template["metadata"]["labels"] | {"statefulset.kubernetes.io/pod-name": f"millrace-{index}"} for index in range(len(addresses))]
    return [(address, number) for address, own in zip(addresses, labels, strict=True) if service["spec"]["selector"].items() <= own.items()]


def published(objects):
    return [it for (kind, _), it in objects.items() if kind == "Service" and it["spec"].get("type", "ClusterIP") != "ClusterIP"]


def publish(stack, objects, addresses):
    """Serves the published Services until `stack` closes, and returns their DNS records."""
    records = []
    for number, service in enumerate(published(objects)):
        address = network.OWN_IP
        if service["spec"]["type"] == "LoadBalancer":
            address = f"10.77.0.{100 + number}"
            run("ip", "addr", "add", f"{address}/24", "dev", "hub")
            records.append((address, service["metadata"]["annotations"][HOSTNAME]))
        for port in service["spec"]["ports"]:
            forward(stack, (address, port.get("nodePort", port["port"])), endpoints(objects, service, port, addresses))
    return records
