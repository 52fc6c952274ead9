"""Millrace and Kafka with a TLS listener beside the plain one, and with the same certificate and cipher suite."""
# The modules that bench-compare shares with this one have no annotations.
# mypy: allow-untyped-calls
import pathlib
import subprocess

from brokers import Broker, Kafka
from paired import Build
from tools import Tools

KEYS = {"p256": ["ec", "-pkeyopt", "ec_paramgen_curve:P-256"], "rsa2048": ["rsa:2048"]}
SUITE = "TLS_AES_128_GCM_SHA256"


class Stores:
    """A self-signed certificate for loopback, and the settings of both ends."""

    def __init__(self, home: pathlib.Path, key: str) -> None:
        self.certificate, self.client, store = home / "certificate.pem", home / "client.properties", home / "store.pem"
        subprocess.run(["openssl", "req", "-x509", "-newkey", *KEYS[key], "-nodes", "-subj", "/CN=broker", "-keyout", store,
                        "-out", self.certificate, "-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE"],
                       check=True, capture_output=True)
        store.write_text(store.read_text() + self.certificate.read_text())
        self.client.write_text(f"security.protocol=SSL\nssl.truststore.location={self.certificate}\n")
        self.settings = ["ssl.keystore.type=PEM", f"ssl.keystore.location={store}", "ssl.enabled.protocols=TLSv1.3",
                         f"ssl.cipher.suites={SUITE}"]


def tls_address(broker: Broker) -> str:
    return f"127.0.0.1:{broker.port + 2}"


class TlsMillrace(Build):
    def __init__(self, tools: Tools, port: int, stores: Stores) -> None:
        super().__init__(tools, port, "millrace", tools.millrace)
        self.settings = [*stores.settings, f"listeners=PLAINTEXT://{self.bootstrap},SSL://{tls_address(self)}"]

    def command(self) -> list[str]:
        return [part for part in super().command() if part not in ("--listen", self.bootstrap)]


class TlsKafka(Kafka):
    def __init__(self, tools: Tools, port: int, stores: Stores) -> None:
        super().__init__(tools, port)
        self.stores = stores

    def command(self) -> list[str]:
        listeners = f"PLAINTEXT://{self.bootstrap},CONTROLLER://127.0.0.1:{self.port + 1},SSL://{tls_address(self)}"
        settings = [*self.stores.settings, f"listeners={listeners}", f"advertised.listeners={listeners}",
                    "listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL",
                    # Otherwise no deleted topic is removed in the first 30 s.
                    "log.initial.task.delay.ms=1000"]
        return [*super().command(), *(part for setting in settings for part in ("--override", setting))]
