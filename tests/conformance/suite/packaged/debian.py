"""The Debian package: unpacked, and installed in a minimal Debian that boots with systemd."""
import contextlib
import gzip
import os
import pathlib
import re
import shutil
import socket
import subprocess

from .. import families
from ..broker import binary, free_address
from ..cluster import until
from ..report import check, check_equal
from ..secured import run
from .common import Kcat, need_root, package, private_network
from .image import backend_of, runtime, runtime_spec, started


def debs(home):
    families.need("dpkg-shlibdeps", "dpkg-dev")
    return [package(home, "deb", pattern) for pattern in ("millrace_*.deb", "millrace-dbgsym_*.deb")]


def deb(home):
    families.need("systemd-analyze", "systemd")
    for path in debs(home):
        run("dpkg-deb", "--extract", path, home)
    program, unit = home / "usr/bin/millrace", home / "lib/systemd/system/millrace.service"
    check(".symtab" not in run("readelf", "-S", program), "the binary is not stripped")
    build_id = re.search(r"Build ID: (\w+)", run("readelf", "-n", program))[1]
    symbols = run("readelf", "-S", home / f"usr/lib/debug/.build-id/{build_id[:2]}/{build_id[2:]}.debug")
    check(".symtab" in symbols, "no function names")
    check(".debug_line" in symbols or ".debug_line" not in run("readelf", "-S", binary()), "the line numbers are lost")
    check(b".TH millrace" in gzip.decompress((home / "usr/share/man/man1/millrace.1.gz").read_bytes()), "no manual page")
    run("bash", "-c", '. "$0" && complete -p millrace', home / "usr/share/bash-completion/completions/millrace")
    run("systemd-analyze", "security", "--offline=true", "--threshold=20", unit)

    command, address = re.search("^ExecStart=(.*)", unit.read_text(), re.MULTILINE)[1].split(), free_address()
    command = [f"{home}{it}" if it.startswith("/") else it for it in command] + ["--listen", address, "--admin-listen", free_address()]
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notify:
        notify.bind(str(home / "notify"))
        notify.settimeout(60)
        with subprocess.Popen(command, cwd=home, env={"NOTIFY_SOCKET": notify.getsockname()}) as broker:
            try:
                check_equal(notify.recv(100), b"READY=1", "the first notification")
                run(program, "topic", "create", "orders", "--bootstrap", address)
                Kcat(address).round_trip()
                broker.terminate()
                check_equal(notify.recv(100), b"STOPPING=1", "the second notification")
                check_equal(broker.wait(60), 0, "the exit status")
            finally:
                broker.kill()


def minimal_debian():
    """An archive of this machine's release, from its own package sources."""
    archive, apt = families.CACHE / "debian-with-systemd.tar", pathlib.Path("/etc/apt")
    sources = [it for pattern in ("sources.list", "sources.list.d/debian.sources") for it in apt.glob(pattern)]
    release = run("sh", "-c", '. /etc/os-release && echo "$VERSION_CODENAME"').strip()
    families.once(archive.with_suffix(".done"), sources, lambda: families.run(
        [families.need("mmdebstrap", "mmdebstrap"), "--variant=essential", "--include=systemd,passwd", release, archive, *sources]))
    return archive


@contextlib.contextmanager
def booted(home, host):
    """Yields a function that runs a shell command in the container."""
    spec = runtime_spec(home, host)
    capabilities = [f"CAP_{it}" for it in ("CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "KILL", "MKNOD", "SETGID", "SETUID",
                                           "SETPCAP", "SYS_ADMIN", "SYS_CHROOT")]
    spec["root"]["readonly"] = False
    spec["process"] |= {"args": ["/lib/systemd/systemd"], "capabilities": dict.fromkeys(("bounding", "effective", "permitted"), capabilities)}
    spec["process"]["env"].append("container=oci")
    # systemd manages the control groups below the container's own.
    next(it for it in spec["mounts"] if it["type"] == "cgroup")["options"].remove("ro")
    spec["mounts"].append({"destination": "/run", "type": "tmpfs", "source": "tmpfs", "options": ["mode=755"]})
    with started(home, spec) as container:
        def shell(command):
            return container.run("sh", "-ec", command).strip()
        until("systemd has booted", lambda: shell("systemctl is-active multi-user.target || true") == "active", 60)
        try:
            yield shell
        except Exception:
            print(shell("journalctl -n 40 --no-pager"))
            raise


def systemd(home):
    need_root()
    runtime()
    root = home / "rootfs"
    root.mkdir()
    run("tar", "--numeric-owner", "-xf", minimal_debian(), "-C", root)
    shutil.copy(debs(home)[0], root / "millrace.deb")
    with private_network(1) as [host], booted(home, host) as shell:
        def state(name):
            return shell(f"systemctl show --value -p {name} millrace")
        shell("dpkg -i /millrace.deb")
        check_equal(state("ActiveState"), "inactive", "the service after the installation")
        shell("echo MILLRACE_ADMIN_LISTEN=0.0.0.0:9644 >/etc/default/millrace; systemctl enable --now millrace; millrace topic create orders")
        client = Kcat("127.0.0.1:9092", prefix=host.prefix)
        client.round_trip()
        check_equal(backend_of(host), "io_uring", "the backend")
        pid = state("MainPID")
        check_equal(shell(f"stat -c %U /proc/{pid}"), "millrace", "the user")
        shell(f"grep -E '^Seccomp:.2' /proc/{pid}/status; grep ' / ro,' /proc/{pid}/mountinfo")

        shell("printf 'millrace.io.backend=epoll\nmillrace.audit.log=/var/log/millrace/audit.log\n' >>/etc/millrace/server.properties")
        shell("dpkg -i /millrace.deb")
        check_equal(state("MainPID"), pid, "the process after an upgrade")
        shell(f"kill -9 {pid}")
        until("systemd has restarted the broker", lambda: state("NRestarts") == "1" and state("ActiveState") == "active")
        client.round_trip()
        check_equal(backend_of(host), "epoll", "the backend that the edited settings name")

        shell("dpkg --purge millrace")
        check_equal(state("ActiveState"), "inactive", "the service after a purge")
        check(not os.path.exists(root / "etc/millrace"), "the purge has kept the settings")
        shell("dpkg -i /millrace.deb; systemctl start millrace")
        client.round_trip()
        shell("systemctl stop millrace")
        check_equal(state("Result"), "success", "the result of a stop")

        shell("rm -r /var/lib/millrace/*; millrace security init 127.0.0.1 --install-dir /etc/millrace")
        shell("install -o millrace -m 600 millrace-security/127.0.0.1/* /etc/millrace; systemctl start millrace")
        shell("millrace topic create secured --command-config millrace-security/admin.properties")
