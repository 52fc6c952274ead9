"""A broker made by `security init`, with a TLS listener for AMQP or MQTT."""
import json
import struct

from . import wire
from .broker import binary, free_address
from .cluster import until
from .issuer import Issuer
from .queue_brokers import Endpoint
from .secured import Configured, run

ALTER_CLIENT_QUOTAS = 49
PASSWORD = "s3cret-of-all"


def port_of(address):
    return int(address.split(":")[1])


class SecuredQueues(Configured, Endpoint):
    def __init__(self, home, protocol):
        Endpoint.__init__(self, free_address(), free_address())
        self.tls_address, self.files, self.audit_path, self.issuer = free_address(), home / "files", home / "audit.log", Issuer(home)
        run(binary(), "security", "init", "127.0.0.1", "--out", self.files, f"--{protocol}-port", port_of(self.tls_address))
        address, controller, self.client_address = free_address(), free_address(), free_address()
        listeners = f"CLIENT://{self.client_address},BROKER://{address},CONTROLLER://{controller}"
        settings = {
            # The tests administer the broker through a plaintext listener.
            "listeners": listeners, "advertised.listeners": listeners, "controller.quorum.voters": f"1@{controller}",
            "listener.security.protocol.map": "CLIENT:SASL_SSL,BROKER:PLAINTEXT,CONTROLLER:PLAINTEXT", "super.users": "User:admin;User:ANONYMOUS",
            "listener.name.client.sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-512,OAUTHBEARER", f"listener.name.{protocol}_tls.ssl.client.auth": "requested",
            "sasl.oauthbearer.jwks.endpoint.url": self.issuer.url, "sasl.oauthbearer.expected.audience": "kafka",
            "sasl.oauthbearer.clock.skew.seconds": 0, "millrace.audit.log": self.audit_path, "quota.window.num": 1,
        }
        Configured.__init__(self, home / "data", self.files / "127.0.0.1/server.properties", address, "--amqp-listen", self.amqp_address,
                            "--management-listen", self.management_address, *(f"--set={key}={value}" for key, value in settings.items()))
        self.admin_password = self.file.read_text().split('user_admin="')[1].split('"')[0]

    def cli(self, words, **options):
        return run(binary(), *words.split(), "--bootstrap", self.address, **options)

    def add_user(self, name, *rules):
        self.cli(f"user set {name} --password-stdin", stdin=PASSWORD)
        for rule in rules:
            self.cli(f"acl allow {name} {rule}")

    def limit_byte_rates(self, user, rate):
        rates = [wire.string(key) + struct.pack(">d?", rate, False) for key in ("producer_byte_rate", "consumer_byte_rate")]
        entry = wire.array([wire.string("user") + wire.string(user)]) + wire.array(rates)
        with self.client() as kafka:
            kafka.request(ALTER_CLIENT_QUOTAS, 0, wire.array([entry]) + b"\0")

    def until_audited(self, **fields):
        until(f"the audit log has {fields}",
              lambda: any(fields.items() <= json.loads(line).items() for line in self.audit_path.read_text().split("\n")[:-1]), 10)
