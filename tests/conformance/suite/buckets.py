"""Object stores inside the test's own network namespace, or on loopback. Each has the `settings` with which a broker uses it."""
import base64
import email.utils
import hmac
import json
import os
import pathlib
import subprocess

from . import families
from .broker import free_address
from .cloud_mocks import GoogleFront, Mock
from .cluster import until
from .network import OWN_IP
from .reference_brokers import installed

SECRET = "hunter2-of-the-bucket"


def curl(*arguments):
    done = subprocess.run(["curl", "-sf", "-m", "20", "--noproxy", "*", *arguments], capture_output=True, text=True, check=False)
    return None if done.returncode else done.stdout or "empty"


def options(url, **given):
    return {"millrace.remote.url": url} | {f"millrace.remote.option.{name}": value for name, value in given.items()}


class Directory:
    def __init__(self, home):
        self.home = home

    def settings(self, prefix):
        return options(f"file://{self.home}/{prefix}")

    def has_records(self, prefix):
        return any(name.endswith(".log") for *_, names in os.walk(self.home / prefix) for name in names)


class Server:
    """Installs itself when it is created, which must be before the test leaves the machine's network."""

    def __init__(self, home, command):
        home.mkdir()
        self.home, self.command, self.process = home, command, None

    def __enter__(self):
        with (self.home / "log").open("a") as log:
            self.process = subprocess.Popen(self.command, cwd=self.home, env={}, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        try:
            until("the bucket", self.create, 180, 0.3)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()


class S3(Server):
    """SeaweedFS. The key `reader` may not write."""

    SIGNED = ("--aws-sigv4", "aws:amz:us-east-1:s3", "-u", f"writer:{SECRET}", "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD")

    def __init__(self, home, ip=OWN_IP):
        ports = {f"{name}.port{kind}": free_address().split(":")[1] for name in ("master", "volume", "filer", "s3") for kind in ("", ".grpc")}
        self.endpoint = f"http://{ip}:{ports['s3.port']}"
        # Its parts talk through these, so two servers need different ports even in different network namespaces.
        self.sockets = [pathlib.Path(f"/tmp/seaweedfs-{name.split('.')[0]}-grpc-{port}.sock") for name, port in ports.items() if "grpc" in name]
        super().__init__(home, [
            installed("seaweedfs", "4.18") / "bin/weed", "-logtostderr", "server", f"-dir={home}", f"-ip={ip}", "-master.telemetry=false",
            "-master.peers=none", "-master.volumeSizeLimitMB=1024", "-volume.max=100", "-s3", "-s3.config=s3.json", "-s3.iam=false",
            "-s3.port.iceberg=0", "-s3.localSocket=s3.sock", "-filer.localSocket=filer.sock", *(f"-{name}={port}" for name, port in ports.items())])
        rights = {"writer": ["Admin", "Read", "Write", "List"], "reader": ["Read", "List"]}
        users = [{"name": name, "credentials": [{"accessKey": name, "secretKey": SECRET}], "actions": rights[name]} for name in rights]
        (home / "s3.json").write_text(json.dumps({"identities": users}))

    def __exit__(self, *_):
        super().__exit__()
        for path in self.sockets:
            path.unlink(missing_ok=True)

    def request(self, path, *more):
        return curl(*self.SIGNED, f"{self.endpoint}/acme{path}", *more)

    def create(self):
        self.request("", "-X", "PUT")
        return self.request("/ready", "-X", "PUT", "-H", "content-type: text/plain", "-d", "ready")

    def settings(self, prefix, **changed):
        return options(f"s3://acme/{prefix}", **{"endpoint": self.endpoint, "access_key_id": "writer", "secret_access_key": SECRET, **changed})

    def has_records(self, prefix):
        return ".log<" in self.request(f"?prefix={prefix}")


class Https(Mock):
    """An S3 server with TLS in front of it."""

    def __init__(self, s3, authority):
        super().__init__(lambda request: request.forward(s3.endpoint), authority)
        self.s3, self.has_records = s3, s3.has_records

    def settings(self, prefix, **changed):
        return self.s3.settings(prefix, **{"endpoint": self.url, **changed})


class Google(Server):
    """fake-gcs-server, with a `GoogleFront` that serves HTTPS."""

    EMULATOR, VERSION = f"http://{OWN_IP}:4443", "v1.56.1"

    def __init__(self, home, authority):
        program = families.CACHE / f"fake-gcs-server-{self.VERSION}" / "fake-gcs-server"
        if not program.exists():
            families.run([families.go_command(), "install", f"github.com/fsouza/fake-gcs-server@{self.VERSION}"],
                         env={**os.environ, "GOBIN": str(program.parent)})
        super().__init__(home, [program, "-backend=memory", "-scheme=http", f"-host={OWN_IP}", "-port=4443", f"-public-host={OWN_IP}"])
        self.authority, self.front, self.mock = authority, GoogleFront(home, self.EMULATOR, SECRET), None

    def __enter__(self):
        self.mock = Mock(self.front.respond, self.authority)
        return super().__enter__()

    def __exit__(self, *_):
        self.mock.__exit__()
        super().__exit__()

    def create(self):
        return curl("--json", '{"name": "acme"}', f"{self.EMULATOR}/storage/v1/b")

    def settings(self, prefix, **changed):
        return options(f"gs://acme/{prefix}", **{"base_url": self.mock.url, "service_account_key": self.front.account(), **changed})

    def has_records(self, prefix):
        return '.log"' in curl(f"{self.EMULATOR}/storage/v1/b/acme/o?prefix={prefix}")


class Azure(Server):
    """Azurite, over HTTPS."""

    ENDPOINT, KEY, VERSION = f"https://{OWN_IP}:10000/account", base64.b64encode(SECRET.encode()).decode(), "3.38.0"

    def __init__(self, home, authority):
        prefix = families.CACHE / f"azurite-{self.VERSION}"
        program = prefix / "node_modules/.bin/azurite-blob"
        if not program.exists():
            families.run([families.need("npm", "npm"), "install", "--prefix", prefix, "--no-audit", "--ignore-scripts", f"azurite@{self.VERSION}"])
        super().__init__(home, ["env", f"AZURITE_ACCOUNTS=account:{self.KEY}", families.need("node", "nodejs"), program, "--blobHost", OWN_IP,
                                "--disableTelemetry", "--skipApiVersionCheck", "--oauth", "basic", "--cert", authority.server, "--key", authority.server])
        self.authority = authority

    def request(self, method, **query):
        headers = [f"x-ms-date:{email.utils.formatdate(usegmt=True)}", "x-ms-version:2023-11-03"]
        signed = "\n".join([method, *[""] * 11, *headers, "/account/account/acme", *map(":".join, sorted(query.items()))])
        headers.append("authorization: SharedKey account:" + base64.b64encode(hmac.digest(SECRET.encode(), signed.encode(), "sha256")).decode())
        return curl("--cacert", self.authority.root, "-X", method, *(f"-H{it}" for it in headers),
                    f"{self.ENDPOINT}/acme?{'&'.join(map('='.join, query.items()))}")

    def create(self):
        return self.request("PUT", restype="container")

    def settings(self, prefix, **changed):
        return options(f"az://acme/{prefix}", **{"endpoint": self.ENDPOINT, "account_name": "account", "account_key": self.KEY, **changed})

    def has_records(self, prefix):
        return ".log<" in self.request("GET", restype="container", comp="list", prefix=prefix)
