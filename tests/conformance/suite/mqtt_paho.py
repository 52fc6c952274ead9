"""A broker with an MQTT listener, and a blocking MQTT 5 client on Paho for Python."""
import collections
import socket
import time

from .broker import free_address
from .cluster import until
from .queue_brokers import QueueBroker
from .report import check
from .topic_clients import client_module

paho = client_module("paho.mqtt.client", "-mqtt")


def host_and_port(address):
    host, port = address.rsplit(":", 1)
    return host, int(port)


def until_listening(address):
    def is_listening():
        with socket.socket() as probe:
            return probe.connect_ex(host_and_port(address)) == 0
    until("the MQTT listener", is_listening, pause_s=0.01)


class MqttBroker(QueueBroker):
    def __init__(self, *arguments, **options):
        super().__init__(*arguments, **options)
        self.mqtt_address = free_address()

    def command(self):
        return [*super().command(), "--mqtt-listen", self.mqtt_address]

    def until_answering(self, started):
        elapsed_ms = super().until_answering(started)
        until_listening(self.mqtt_address)
        return elapsed_ms


class Client:
    """Reads only while a method waits. Methods return reason codes, and `code` is that of CONNACK. An `origin` selects WebSocket."""

    def __init__(self, address, user=None, password=None, *, session="", will=None, tls=None, origin=None):
        self.events = collections.defaultdict(collections.deque)
        self.paho = client = paho.Client(paho.CallbackAPIVersion.VERSION2, session, protocol=paho.MQTTv5, transport="websockets" if origin else "tcp")
        for name in ("connect", "disconnect", "subscribe", "publish", "message"):
            setattr(client, f"on_{name}", lambda _client, _data, *event, into=self.events[name]: into.append(event))
        client.username_pw_set(user, password)
        client.ws_set_options(headers={"Origin": origin})
        if tls:
            client.tls_set_context(tls)
        if will:
            client.will_set(will, "will", 1)
        properties = paho.Properties(paho.PacketTypes.CONNECT)
        properties.SessionExpiryInterval = 600 if session else 0
        client.connect(*host_and_port(address), keepalive=600, clean_start=not session, properties=properties)
        self.code = self.wait("connect")[1].value

    def wait(self, name):
        deadline = time.monotonic() + 30
        while not self.events[name]:
            check(time.monotonic() < deadline and not self.events["disconnect"], f"no {name} event: {self.events['disconnect']}")
            self.paho.loop(0.1)
        return self.events[name].popleft()

    def subscribe(self, *filters, qos=1):
        self.paho.subscribe([(each, qos) for each in filters])
        return [code.value for code in self.wait("subscribe")[1]]

    def publish(self, topic, payload="x", qos=1, retain=False, headers=()):
        paho = client_module("paho.mqtt.client", "-mqtt")
        properties = paho.Properties(paho.PacketTypes.PUBLISH)
        for header in headers:
            properties.UserProperty = header
        self.paho.publish(topic, payload, qos, retain, properties)
        return self.wait("publish")[1].value

    def message(self):
        return self.wait("message")[0]

    def topics(self, count):
        return [self.message().topic for _ in range(count)]

    def until_closed(self):
        return self.wait("disconnect")[1].value
