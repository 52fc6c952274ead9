"""Sends and receives a message with pika and with Paho: queue_round_trip.py HOST AMQP_PORT MQTT_PORT USER PASSWORD [CA_FILE]."""
import ssl
import sys

import pika
from paho.mqtt import publish, subscribe


def main(host, amqp_port, mqtt_port, user, password, ca_file=None):
    tls = pika.SSLOptions(ssl.create_default_context(cafile=ca_file), host) if ca_file else None
    login = pika.PlainCredentials(user, password)
    with pika.BlockingConnection(pika.ConnectionParameters(host, int(amqp_port), credentials=login, ssl_options=tls)) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare("greetings", durable=True)
        channel.basic_publish("", "greetings", b"amqp")
        print(channel.basic_get("greetings", auto_ack=True)[2].decode())
    options = {"hostname": host, "port": int(mqtt_port), "auth": {"username": user, "password": password}, "tls": ca_file and {"ca_certs": ca_file}}
    publish.single("greetings", "mqtt", qos=1, retain=True, **options)
    print(subscribe.simple("greetings", **options).payload.decode())


if __name__ == "__main__":
    main(*sys.argv[1:])
