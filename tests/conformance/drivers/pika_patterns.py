"""The patterns of amqp-clients with pika."""
import itertools
import sys

import pika

DIRECT_REPLY_TO = "amq.rabbitmq.reply-to"


def work_queues(publisher, consumer):
    tasks, failing, working = publisher.channel(), consumer.channel(), consumer.channel()
    tasks.queue_declare("tasks", durable=True, arguments={"x-queue-type": "quorum"})
    for number in range(5):
        tasks.basic_publish("", "tasks", str(number), pika.BasicProperties(delivery_mode=2))
    for worker in (failing, working):
        worker.basic_qos(prefetch_count=1)
    next(failing.consume("tasks"))
    done = []
    for method, _, body in itertools.islice(working.consume("tasks"), 5):
        done.append(body.decode() + "*" * method.redelivered)
        working.basic_ack(method.delivery_tag)
        if len(done) == 4:
            failing.close()
    return " ".join(done)


def route(publisher, consumer, kind, *patterns):
    source, subscriptions = publisher.channel(), []
    source.exchange_declare(kind, kind)
    for pattern in patterns:
        channel = consumer.channel()
        queue = channel.queue_declare("", exclusive=True).method.queue
        for key in (pattern, "end"):
            channel.queue_bind(queue, kind, key)
        subscriptions.append(channel.consume(queue, auto_ack=True))
    for key in ("a.x", "b.x", "a.y.z", "end"):
        source.basic_publish(kind, key, key)

    def until_end(subscription):
        bodies = []
        while "end" not in bodies:
            bodies.append(next(subscription)[2].decode())
        return " ".join(bodies)
    return " | ".join(map(until_end, subscriptions))


def rpc(publisher, consumer, reply_to=None):
    with publisher.channel() as client, consumer.channel() as server:
        server.queue_declare("rpc", durable=True)
        reply_to, replies = reply_to or client.queue_declare("", exclusive=True).method.queue, []
        client.basic_consume(reply_to, lambda _c, _m, reply, body: replies.append(f"{reply.correlation_id}={body.decode()}"), True)
        for number, word in (("1", "one"), ("2", "two")):
            client.basic_publish("", "rpc", word, pika.BasicProperties(reply_to=reply_to, correlation_id=number))
        for method, request, body in itertools.islice(server.consume("rpc"), 2):
            server.basic_publish("", request.reply_to, body.upper(), pika.BasicProperties(correlation_id=request.correlation_id))
            server.basic_ack(method.delivery_tag)
        while len(replies) < 2:
            publisher.process_data_events(None)
    return " ".join(replies)


def confirms(publisher, consumer):
    channel, acks, nacks, code = publisher.channel(), 0, 0, None
    channel.queue_declare("limited", durable=True, arguments={"x-max-length": 100, "x-overflow": "reject-publish"})
    channel.confirm_delivery()
    for key in ["limited"] * 110 + ["nowhere"]:
        try:
            channel.basic_publish("", key, "m", mandatory=True)
            acks += 1
        except pika.exceptions.NackError:
            nacks += 1
        except pika.exceptions.UnroutableError as error:
            acks, code = acks + 1, error.messages[0].method.reply_code
    depth = consumer.channel().queue_declare("limited", passive=True).method.message_count
    return f"{acks} acks, {nacks} nacks, return {code}, depth {depth}"


def channel_error(publisher, _consumer):
    try:
        return publisher.channel().queue_declare("missing", passive=True)
    except pika.exceptions.ChannelClosedByBroker as error:
        return error.reply_code


def main():
    connections = [pika.BlockingConnection(pika.URLParameters(uri)) for uri in sys.argv[1:]]
    for name, pattern, *arguments in [
        ("work queues", work_queues), ("fanout", route, "fanout", "", ""), ("direct", route, "direct", "a.x", "b.x"),
        ("topic", route, "topic", "a.#", "*.x"), ("rpc with a reply queue", rpc),
        ("rpc with direct reply-to", rpc, DIRECT_REPLY_TO), ("confirms", confirms), ("channel error", channel_error),
    ]:
        print(f"{name}: {pattern(*connections, *arguments)}", flush=True)
    for connection in connections:
        connection.close()


if __name__ == "__main__":
    main()
