"""Runs the image with an OCI runtime, without a container engine. $OCI_RUNTIME names another runtime than runc."""
import contextlib
import http.client
import json
import os
import re
import resource
import subprocess

from .. import families
from ..broker import ROOT
from ..cluster import until
from ..report import check, check_equal
from ..secured import run
from .common import VERSION, Kcat, need_root, package, private_network

NAME = f"localhost/millrace:{VERSION}"
SECCOMP = ROOT / "deploy/seccomp.json"


def runtime():
    name = os.environ.get("OCI_RUNTIME", "runc")
    return families.need(name, name)


def runtime_spec(home, host):
    """The runtime's defaults, with the network of `host`."""
    run(runtime(), "spec", "--bundle", home)
    spec, files = json.loads((home / "config.json").read_text()), resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    spec["process"] |= {"terminal": False, "rlimits": [{"type": "RLIMIT_NOFILE", "soft": files, "hard": files}]}
    next(it for it in spec["linux"]["namespaces"] if it["type"] == "network")["path"] = f"/proc/{host.keeper.pid}/ns/net"
    return spec


class Container:
    def __init__(self, home):
        self.home, self.name = home, f"millrace-test-{os.getpid()}-{home.name}"
        self.runtime, self.process = [runtime(), "--root", home / "state"], None

    def start(self):
        with open(self.home / "log", "ab") as log:
            command = [*self.runtime, "run", "--bundle", self.home, self.name]
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self.until("the container runs", lambda: "running" in run(*self.runtime, "list"))

    def until(self, what, condition):
        until(what, lambda: check(self.process.poll() is None, f"{self.name} has ended") or condition())

    def run(self, *command, **options):
        return run(*self.runtime, "exec", self.name, *command, **options)

    def stop(self):
        run(*self.runtime, "kill", self.name, "TERM")
        check_equal(self.process.wait(60), 0, "the exit status")


@contextlib.contextmanager
def started(home, spec):
    (home / "config.json").write_text(json.dumps(spec))
    container = Container(home)
    try:
        container.start()
        yield container
    except Exception:
        print(f"---- {home.name}\n{(home / 'log').read_text()[-2000:]}")
        raise
    finally:
        if container.process and container.process.poll() is None:
            subprocess.run([*container.runtime, "delete", "--force", container.name], capture_output=True, check=False)
            container.process.wait(60)


class Image:
    def __init__(self, home):
        need_root()
        families.need("buildah", "buildah", "umoci", "runc")
        families.need("umoci", "umoci")
        runtime()
        self.home, self.root = home, home / "bundle/rootfs"
        (home / "layout").mkdir()
        run("tar", "-xf", package(home, "image", "*.oci.tar"), "-C", home / "layout")
        run("umoci", "unpack", "--image", f"{home / 'layout'}:{NAME}", home / "bundle")
        self.process = json.loads((home / "bundle/config.json").read_text())["process"]

    def volume(self, name, path):
        """A new volume takes the owner of the image's directory, as in Docker."""
        run("cp", "-a", f"{self.root}{path}", self.home / name)
        return self.home / name

    def started(self, name, host, seccomp, mounts, environment, arguments=None, memory=1 << 30):
        """A container with a read-only root and no capabilities. `mounts` maps its paths to those outside."""
        home = self.home / name
        home.mkdir()
        spec, (entrypoint, *default_arguments) = runtime_spec(home, host), self.process["args"]
        spec["root"] = {"path": str(self.root), "readonly": True}
        spec["process"] |= {
            "user": self.process["user"], "cwd": self.process["cwd"], "args": [entrypoint, *(arguments or default_arguments)],
            "env": self.process["env"] + [f"{key}={value}" for key, value in environment.items()], "capabilities": {"bounding": []},
            # As in Docker by default. The runtime then loads the filter early, and needs more of it.
            "noNewPrivileges": False,
        }
        spec["linux"]["seccomp"] = seccomp
        spec["linux"]["resources"]["memory"] = {"limit": memory}
        spec["mounts"] += [{"destination": path, "source": str(it), "type": "bind", "options": ["bind"]} for path, it in mounts.items()]
        return started(home, spec)


def without_io_uring():
    """Refuses io_uring with EPERM, as the default profiles of Docker and containerd do."""
    profile = json.loads(SECCOMP.read_text())
    return profile | {"syscalls": [rule for rule in profile["syscalls"] if "io_uring_setup" not in rule["names"]]}


def get(host, path, port=9644):
    """The body of a successful response, or else an empty string."""
    with contextlib.suppress(OSError), contextlib.closing(http.client.HTTPConnection(host.ip, port, timeout=10)) as connection:
        connection.request("GET", path)
        if (response := connection.getresponse()).status == 200:
            return response.read().decode()
    return ""


def backend_of(host):
    return re.search(r'millrace_io_backend\{backend="(\w+)"\} 1', get(host, "/metrics"))[1]


def image(home):
    unpacked = Image(home)
    volume = unpacked.volume("data", "/var/lib/millrace")
    environment = {"MILLRACE_LISTEN": "0.0.0.0:9092", "MILLRACE_ADMIN_LISTEN": "0.0.0.0:9644"}
    with private_network(1) as [host]:
        client = Kcat(f"{host.ip}:9092")
        for backend, profile in (("io_uring", json.loads(SECCOMP.read_text())), ("epoll", without_io_uring())):
            with unpacked.started(backend, host, profile, {"/var/lib/millrace": volume}, environment) as container:
                container.until("the broker is ready", lambda: get(host, "/health/ready"))
                check_equal(backend_of(host), backend, "the backend")
                container.run("millrace", "topic", "create", backend)
                container.run("millrace", "topic", "delete", backend, "--yes")
                client.round_trip()
                container.stop()
    check_equal({path.stat().st_uid for path in volume.rglob("*")}, {10001}, "the owners of the data")
