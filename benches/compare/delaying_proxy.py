"""Relays TCP on loopback, and delays each request by a whole round trip. It suits clients that have one request in flight.

Usage: delaying_proxy.py PORT TARGET_PORT MILLISECONDS [http]. It prints an empty line when it listens. TCP's windows do not see the delay.
With `http`, only the head of a request is delayed, and not each piece of its body.
"""
import contextlib
import socket
import sys
import threading
import time

HTTP_METHODS = (b"GET /", b"PUT /", b"POST /", b"HEAD /", b"DELETE /")


def relay(source: socket.socket, target: socket.socket, delay_s: float, is_http: bool) -> None:
    buffer = memoryview(bytearray(1 << 20))
    target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    with contextlib.suppress(OSError):
        while count := source.recv_into(buffer):
            if delay_s and (not is_http or bytes(buffer[:8]).startswith(HTTP_METHODS)):
                time.sleep(delay_s)
            target.sendall(buffer[:count])
        target.shutdown(socket.SHUT_WR)


def main() -> None:
    port, target_port, ms = map(int, sys.argv[1:4])
    with socket.create_server(("127.0.0.1", port)) as listener:
        print(flush=True)
        while True:
            client, server = listener.accept()[0], socket.create_connection(("127.0.0.1", target_port))
            for arguments in ((client, server, ms / 1000), (server, client, 0)):
                threading.Thread(target=relay, args=(*arguments, sys.argv[4:] == ["http"]), daemon=True).start()


if __name__ == "__main__":
    main()
