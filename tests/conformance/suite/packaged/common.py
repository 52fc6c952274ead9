"""What the cases share: packages, tools, a private network and a client."""
import contextlib
import ctypes
import os
import shutil
import subprocess
import tomllib

from .. import families, network
from ..broker import ROOT, Broker, binary
from ..cluster import until
from ..report import Skipped, check, check_equal
from ..secured import run

VERSION = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
RECORDS = "".join(f"record {number}\n" for number in range(1000))


def build(*command, **environment):
    """Runs a command in the checkout, without a time limit."""
    done = subprocess.run(command, cwd=ROOT, env=os.environ | environment, capture_output=True, text=True, check=False)
    check(done.returncode == 0, f"{command} ended with {done.returncode}:\n{done.stderr[-4000:]}")


def package(home, kind, pattern, *options):
    """Returns the file of scripts/package that matches `pattern`, built once for all cases."""
    out = home.parent / "packages"
    if not any(out.glob(pattern)):
        build(ROOT / "scripts/package", kind, "--binary", binary().resolve(), "--out", out, "--uncompressed", *options)
    [path] = out.glob(pattern)
    return path


def from_conda(name, *packages):
    """Returns the directory of the programs."""
    prefix = families.CACHE / name
    stamp = prefix / ".installed"
    if not stamp.exists() or stamp.read_text() != str(packages):
        if not shutil.which("micromamba"):
            raise Skipped(f"needs micromamba to install {' '.join(packages)}")
        families.run(["micromamba", "create", "-q", "-y", "-p", prefix, "-c", "conda-forge", "--no-deps", *packages])
        stamp.write_text(str(packages))
    return prefix / "bin"


def python():
    """The interpreter that has drivers/requirements-packages.txt."""
    return families.python("", "-packages")[0]


def need_root():
    if os.geteuid() != 0:
        raise Skipped("needs root")


@contextlib.contextmanager
def private_network(count):
    """Yields hosts on a bridge. The process returns to its own network afterwards, where the next case can install its tools."""
    with open("/proc/self/ns/net") as before, contextlib.ExitStack() as stack:
        if reason := network.enter():
            raise Skipped(reason)
        stack.callback(lambda: check_equal(ctypes.CDLL(None).setns(before.fileno(), network.CLONE_NEWNET), 0, "setns"))
        yield [stack.enter_context(contextlib.closing(network.Host(number + 1))) for number in range(count)]


def need_name_server():
    families.need("dnsmasq", "dnsmasq-base")


@contextlib.contextmanager
def name_server(home, records):
    """Serves pairs of an address and its names on the private network. Yields a resolv.conf."""
    (home / "names").write_text("".join(f"{address} {names}\n" for address, names in records))
    (home / "resolv.conf").write_text(f"nameserver {network.OWN_IP}\n")
    command = ["dnsmasq", "--no-daemon", "--conf-file=/dev/null", "--no-resolv", "--no-hosts", "--local=/#/", f"--addn-hosts={home / 'names'}"]
    with subprocess.Popen(command, stderr=subprocess.DEVNULL) as server:
        try:
            until("dnsmasq listens", lambda: run("ss", "-Hlun", "sport = 53"), 30)
            yield home / "resolv.conf"
        finally:
            server.kill()


def with_file(source, target):
    """A prefix for a command that alone sees `source` in place of `target`."""
    return ["unshare", "--mount", "sh", "-c", f'mount --bind "$0" {target} && exec "$@"', str(source)]


class Kcat:
    """Writes to the topic `orders`, and checks that it holds all that was written."""

    def __init__(self, address, *settings, prefix=()):
        self.command = [*prefix, "kcat", "-b", address, "-t", "orders", "-p", 0, "-m", 30, *(f"-X{it}" for it in settings)]
        self.written = ""

    def round_trip(self):
        run(*self.command, "-P", "-Xenable.idempotence=true", stdin=RECORDS)
        self.written += RECORDS
        read = run(*self.command, "-C", "-e", "-q", "-Xfetch.wait.max.ms=10")
        check(read == self.written, f"the {len(read)} bytes read differ from the {len(self.written)} written")


class Installed(Broker):
    def __init__(self, home, program, prefix):
        super().__init__(home / "data", prefix=prefix)
        self.program = program

    def command(self):
        return [str(self.program), *super().command()[1:]]


def serves(home, program, prefix=(), name="localhost"):
    """The program serves kcat, keeps the records through a crash, resolves a host name and stops cleanly."""
    with contextlib.closing(Installed(home, program, prefix)) as broker:
        client = Kcat(broker.address)
        broker.start()
        client.round_trip()
        broker.kill()
        broker.start()
        client.round_trip()
        topics = run(*prefix, program, "topic", "list", "--bootstrap", broker.address.replace("127.0.0.1", name))
        check("orders" in topics, topics)
        check_equal(broker.stop(), 0, "the exit status")
