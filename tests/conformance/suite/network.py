"""Hosts in network namespaces on one bridge, and what goes wrong between them.

Needs root. The calling process moves into a namespace of its own first, so nothing of the machine's network is touched, and
everything is gone with the processes. Whatever has to be installed must be so before that.
"""
import ctypes
import os
import signal
import subprocess
import sys

from .disk import run
from .families import need

CLONE_NEWNET, PIDFD_OPEN, PIDFD_GETFD = 0x40000000, 434, 438
# Frames for this address reach nobody, and nobody says so.
NOBODY = "02:00:00:00:00:ff"
OWN_IP = "10.77.0.254"


def enter():
    """Moves this process, and what it starts from now on, to the bridge. None, or why that cannot be done."""
    if os.geteuid() != 0:
        return "network namespaces need root"
    need("ip", "iproute2")
    # So that whoever has started processes ends them.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNET) != 0:
        return f"no network namespace: {os.strerror(ctypes.get_errno())}"
    for line in ("link set lo up", "link add hub address 02:00:00:00:00:fe type bridge", f"addr add {OWN_IP}/24 dev hub", "link set hub up"):
        run("ip", *line.split())
    return None


class Host:
    """One namespace, which a process keeps that ends with this one."""

    def __init__(self, number):
        self.ip, self.link = f"10.77.0.{number}", f"to{number}"
        self.keeper = subprocess.Popen(["unshare", "--net", "sh", "-c", "echo; exec cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self.keeper.stdout.readline()
        self.prefix = ["nsenter", "--target", str(self.keeper.pid), "--net"]
        run("ip", "link", "add", self.link, "master", "hub", "up", "type", "veth",
            "peer", "name", "eth0", "address", f"02:00:00:00:00:{number:02x}", "netns", str(self.keeper.pid))
        for line in ("link set lo up", f"addr add {self.ip}/24 dev eth0", "link set eth0 up"):
            self.run("ip", *line.split())

    def run(self, *command):
        return run(*self.prefix, *command).stdout

    def drop_to(self, ip):
        """What this host sends there is lost; what comes from there still arrives."""
        self.run("ip", "neigh", "replace", ip, "lladdr", NOBODY, "dev", "eth0", "nud", "permanent")

    def heal(self):
        self.run("ip", "neigh", "flush", "dev", "eth0", "nud", "permanent")

    @staticmethod
    def reset(pid):
        """Resets all connections of a process; returns how many there were. `ss --kill` needs more of the kernel."""
        libc, count = ctypes.CDLL(None, use_errno=True), 0
        # Builds of Python with old kernel headers lack os.pidfd_open.
        if (process := libc.syscall(PIDFD_OPEN, pid, 0)) < 0:
            raise OSError(ctypes.get_errno(), f"pidfd_open({pid}) failed")
        for number in os.listdir(f"/proc/{pid}/fd"):
            if (descriptor := libc.syscall(PIDFD_GETFD, process, int(number), 0)) < 0:
                continue
            address, size = ctypes.create_string_buffer(16), ctypes.c_int(16)
            # To connect it to AF_UNSPEC is to abort it.
            count += libc.getpeername(descriptor, address, ctypes.byref(size)) == 0 and libc.connect(descriptor, bytes(16), 16) == 0
            os.close(descriptor)
        os.close(process)
        return count

    def close(self):
        run("ip", "link", "delete", self.link, check=False)
        self.keeper.communicate()
