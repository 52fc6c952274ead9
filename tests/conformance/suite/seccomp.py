"""Runs a command under a seccomp filter, as a container runtime does: seccomp.py EPERM|ENOSYS|KILL CALL[,CALL] COMMAND..."""
import ctypes
import errno
import os
import platform
import struct
import sys

NUMBERS = {"io_uring_setup": 425, "io_uring_enter": 426, "io_uring_register": 427,
           "pwritev2": 328 if platform.machine() == "x86_64" else 287,
           "sched_setattr": 314 if platform.machine() == "x86_64" else 274,
           "setpriority": 141 if platform.machine() == "x86_64" else 140,
           "sched_setaffinity": 203 if platform.machine() == "x86_64" else 122}
ACTIONS = {"EPERM": 0x50000 | errno.EPERM, "ENOSYS": 0x50000 | errno.ENOSYS, "KILL": 0x80000000}
LOAD, JUMP_IF_EQUAL, RETURN, ALLOW = 0x20, 0x15, 0x06, 0x7FFF0000
SET_NO_NEW_PRIVS, SET_SECCOMP, MODE_FILTER = 38, 22, 2


def prefix(action, calls):
    return [sys.executable, "-I", __file__, action, calls]


def main(action, calls, *command):
    program = [(LOAD, 0, 0, 0)]
    for call in calls.split(","):
        program += [(JUMP_IF_EQUAL, 0, 1, NUMBERS[call]), (RETURN, 0, 0, ACTIONS[action])]
    program.append((RETURN, 0, 0, ALLOW))
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *it) for it in program))
    header = ctypes.create_string_buffer(struct.pack("HP", len(program), ctypes.addressof(code)))
    prctl = ctypes.CDLL(None, use_errno=True).prctl
    prctl.argtypes = [ctypes.c_int, *[ctypes.c_ulong] * 4]
    if prctl(SET_NO_NEW_PRIVS, 1, 0, 0, 0) or prctl(SET_SECCOMP, MODE_FILTER, ctypes.addressof(header), 0, 0):
        sys.exit(f"cannot install a seccomp filter: {os.strerror(ctypes.get_errno())}")
    os.execvp(command[0], command)


if __name__ == "__main__":
    main(*sys.argv[1:])
