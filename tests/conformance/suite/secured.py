"""Brokers that are configured by a properties file, and key stores made with the usual tools."""
import contextlib
import socket
import subprocess

from . import families
from .broker import Broker, binary
from .cluster import until
from .report import check

PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule required"
SCRAM = "org.apache.kafka.common.security.scram.ScramLoginModule required"
AUTHORIZER = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
STORE_PASSWORD = "store-s3cret"


def write_properties(path, settings):
    path.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
    return path


def run(*command, stdin="", status=0):
    """Returns standard output, or both outputs if it is to fail."""
    done = subprocess.run([str(part) for part in command], input=stdin, capture_output=True, text=True, timeout=120, check=False)
    check(done.returncode == status, f"{command} ended with {done.returncode}:\n{done.stdout[-2000:]}{done.stderr[-2000:]}")
    return done.stdout + done.stderr * (status != 0)


def java(main, *arguments):
    classpath = families.java_classpath("tools-pom.xml", "ToolDriver")
    return ["java", "-Xmx512m", "-XX:TieredStopAtLevel=1", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error", "-cp", classpath, main, *map(str, arguments)]


class Configured(Broker):
    """A Millrace with the settings of `file`, one of whose listeners is at `address`."""

    def __init__(self, data_dir, file, address, *arguments):
        super().__init__(data_dir, address=address)
        self.file, self.arguments = file, arguments

    def command(self):
        return [str(it) for it in [binary(), "serve", "--config", self.file, "--data-dir", self.data_dir, "--admin-listen", self.admin_address, *self.arguments]]

    def is_ready(self):
        check(self.process.poll() is None, f"the broker has ended:\n{self.log_tail()}")
        with contextlib.suppress(OSError):
            return self.responds()
        return False

    def responds(self):
        return self.admin("/health/ready")[0] == 200

    def start(self):
        self.spawn()
        self.until_ready()

    def until_ready(self):
        until(f"{self.data_dir.name} is ready", self.is_ready, 90)


class ConfiguredKafka(Configured):
    """The same for Apache Kafka."""

    def command(self):
        if not self.data_dir.exists():
            run(*java("kafka.tools.StorageTool", "format", "-t", "MkU3OEVBNTcwNTJENDM2Qg", "-c", self.file))
        return java("kafka.Kafka", self.file)

    def responds(self):
        host, port = self.address.split(":")
        socket.create_connection((host, int(port)), 5).close()
        return True


def make_stores(home):
    """ca.pem, and for `broker` and `ann` a PEM key and certificate and a PKCS12 store. Also broker.jks and trust.jks."""
    families.need("openssl", "openssl")
    families.need("keytool", "openjdk-25-jdk-headless")
    run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=ca", "-keyout", home / "ca.key", "-out", home / "ca.pem")
    for name in ("broker", "ann"):
        key, certificate = home / f"{name}.key", home / f"{name}.pem"
        run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", f"/O=Example/CN={name}", "-CA", home / "ca.pem", "-CAkey", home / "ca.key",
            "-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE", "-keyout", key, "-out", certificate)
        run("openssl", "pkcs12", "-export", "-in", certificate, "-inkey", key, "-out", home / f"{name}.p12", "-passout", f"pass:{STORE_PASSWORD}")
    run("keytool", "-importkeystore", "-srckeystore", home / "broker.p12", "-srcstorepass", STORE_PASSWORD,
        "-destkeystore", home / "broker.jks", "-deststoretype", "JKS", "-deststorepass", STORE_PASSWORD)
    run("keytool", "-importcert", "-noprompt", "-file", home / "ca.pem", "-keystore", home / "trust.jks", "-storetype", "JKS", "-storepass", STORE_PASSWORD)
