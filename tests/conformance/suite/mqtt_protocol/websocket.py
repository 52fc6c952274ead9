"""MQTT over WebSocket, on the same port."""
from ..report import check, check_equal
from .client import Client, case
from .wire import decode, encode, packet

# The key and the response are the example in RFC 6455.
REQUEST = (b"GET /mqtt HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\nConnection: keep-alive, Upgrade\r\n"
           b"Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Protocol: x, mqtt\r\n\r\n")
RESPONSE = {b"HTTP/1.1 101 Switching Protocols", b"Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=",
            b"Sec-WebSocket-Protocol: mqtt"}
TEXT, BINARY, CLOSE, PING, PONG = 0x81, 0x82, 0x88, 0x89, 0x8A


class WebSocketClient(Client):
    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.data = b""
        self.socket.sendall(REQUEST)
        lines = set(iter(lambda: self.stream.readline().strip(), b""))
        check(RESPONSE <= lines, f"the upgrade failed: {lines}")

    def send(self, *packets, first=BINARY):
        data, mask = b"".join(packets), b"\1\2\3\4"
        length = bytes([0x80 | len(data)]) if len(data) < 126 else b"\xff" + encode(len(data), 8)
        super().send(bytes([first]), length, mask, bytes(byte ^ mask[index % 4] for index, byte in enumerate(data)))

    def read_frame(self):
        first, length = super().read(2)
        return first, super().read(length if length < 126 else decode(super().read, {126: 2, 127: 8}[length]))

    def read(self, length):
        while len(self.data) < length:
            first, payload = self.read_frame()
            check_equal(first, BINARY, "the frame type")
            self.data += payload
        taken, self.data = self.data[:length], self.data[length:]
        return taken


@case(own=True)
def websocket(t):
    client, watcher = t.open(kind=WebSocketClient), t.subscriber()
    data = t.codec.connect(t.topic, **t.codec.will(t.topic)) + t.codec.subscribe({t.topic: 1})
    for first, part in [(0x02, data[:1]), (0x80, data[1:7]), (BINARY, data[7:])]:
        client.send(part, first=first)
    client.expect("CONNACK", reason=0)
    client.expect("SUBACK")
    for payload in ("x", "x" * 300, "x" * 70_000):
        client.publish(t.topic, payload)
        client.take(payload=payload)
        watcher.take(payload=payload)
    client.send(b"echo", first=PING)
    check_equal(client.read_frame(), (PONG, b"echo"), "the reply to a ping")
    client.send(packet("PINGREQ"), first=TEXT)
    if t.is_v5:
        client.expect("DISCONNECT", reason=0x82)
    check_equal(client.read_frame(), (CLOSE, encode(1003, 2)), "the reply to a text frame")
    client.expect_close()
    watcher.take(payload="gone")
