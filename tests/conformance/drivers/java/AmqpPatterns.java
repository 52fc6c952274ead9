import com.rabbitmq.client.*;
import java.io.IOException;
import java.util.*;
import java.util.concurrent.*;

/** The patterns of amqp-clients with RabbitMQ's Java client. */
public record AmqpPatterns(Connection publisher, Connection consumer) {
    public static void main(String[] uris) throws Exception {
        try (var publisher = connect(uris[0]); var consumer = connect(uris[1])) {
            var patterns = new AmqpPatterns(publisher, consumer);
            System.out.println("work queues: " + patterns.workQueues());
            System.out.println("fanout: " + patterns.route("fanout", "", ""));
            System.out.println("direct: " + patterns.route("direct", "a.x", "b.x"));
            System.out.println("topic: " + patterns.route("topic", "a.#", "*.x"));
            System.out.println("rpc with a reply queue: " + patterns.rpc(publisher.createChannel().queueDeclare().getQueue()));
            System.out.println("rpc with direct reply-to: " + patterns.rpc("amq.rabbitmq.reply-to"));
            System.out.println("confirms: " + patterns.confirms());
            System.out.println("channel error: " + patterns.channelError());
        }
    }

    static Connection connect(String uri) throws Exception {
        var factory = new ConnectionFactory();
        factory.setUri(uri);
        return factory.newConnection();
    }

    static BlockingQueue<Delivery> subscribe(Channel channel, String queue, boolean autoAck) throws IOException {
        var deliveries = new LinkedBlockingQueue<Delivery>();
        channel.basicConsume(queue, autoAck, (tag, delivery) -> deliveries.add(delivery), tag -> {});
        return deliveries;
    }

    String workQueues() throws Exception {
        Channel tasks = publisher.createChannel(), failing = consumer.createChannel(), working = consumer.createChannel();
        tasks.queueDeclare("tasks", true, false, false, Map.of("x-queue-type", "quorum"));
        for (var task : "01234".split("")) tasks.basicPublish("", "tasks", MessageProperties.PERSISTENT_TEXT_PLAIN, task.getBytes());
        failing.basicQos(1);
        working.basicQos(1);
        subscribe(failing, "tasks", false).take();
        var deliveries = subscribe(working, "tasks", false);
        var done = new ArrayList<String>();
        while (done.size() < 5) {
            var task = deliveries.take();
            done.add(new String(task.getBody()) + (task.getEnvelope().isRedeliver() ? "*" : ""));
            working.basicAck(task.getEnvelope().getDeliveryTag(), false);
            if (done.size() == 4) failing.close();
        }
        return String.join(" ", done);
    }

    String route(String kind, String... patterns) throws Exception {
        Channel source = publisher.createChannel(), channel = consumer.createChannel();
        source.exchangeDeclare(kind, kind);
        var subscriptions = new ArrayList<BlockingQueue<Delivery>>();
        for (var pattern : patterns) {
            var queue = channel.queueDeclare().getQueue();
            for (var key : List.of(pattern, "end")) channel.queueBind(queue, kind, key);
            subscriptions.add(subscribe(channel, queue, true));
        }
        for (var key : List.of("a.x", "b.x", "a.y.z", "end")) source.basicPublish(kind, key, null, key.getBytes());
        var received = new StringJoiner(" | ");
        for (var subscription : subscriptions) {
            var bodies = new ArrayList<String>();
            while (!bodies.contains("end")) bodies.add(new String(subscription.take().getBody()));
            received.add(String.join(" ", bodies));
        }
        return received.toString();
    }

    String rpc(String replyTo) throws Exception {
        try (var channel = publisher.createChannel(); var server = consumer.createChannel()) {
            server.queueDeclare("rpc", true, false, false, null);
            server.basicConsume("rpc", false, (tag, request) -> {
                var properties = new AMQP.BasicProperties.Builder().correlationId(request.getProperties().getCorrelationId()).build();
                var reply = new String(request.getBody()).toUpperCase().getBytes();
                server.basicAck(request.getEnvelope().getDeliveryTag(), false);
                server.basicPublish("", request.getProperties().getReplyTo(), properties, reply);
            }, tag -> {});
            var client = new RpcClient(new RpcClientParams().channel(channel).exchange("").routingKey("rpc").replyTo(replyTo));
            var replies = new StringJoiner(" ");
            for (var word : List.of("one", "two")) {
                var reply = client.responseCall(word.getBytes());
                replies.add(reply.getProperties().getCorrelationId() + "=" + new String(reply.getBody()));
            }
            return replies.toString();
        }
    }

    String confirms() throws Exception {
        var channel = publisher.createChannel();
        channel.queueDeclare("limited", true, false, false, Map.of("x-max-length", 100, "x-overflow", "reject-publish"));
        channel.confirmSelect();
        var code = new CompletableFuture<Integer>();
        var outcomes = new ConcurrentHashMap<Long, Boolean>();
        channel.addReturnListener(returned -> code.complete(returned.getReplyCode()));
        channel.addConfirmListener(recorder(outcomes, true), recorder(outcomes, false));
        for (int number = 0; number <= 110; number++) {
            channel.basicPublish("", number < 110 ? "limited" : "nowhere", true, null, new byte[1]);
        }
        channel.waitForConfirms();
        return "%d acks, %d nacks, return %d, depth %d".formatted(Collections.frequency(outcomes.values(), true),
            Collections.frequency(outcomes.values(), false), code.getNow(0), consumer.createChannel().messageCount("limited"));
    }

    static ConfirmCallback recorder(Map<Long, Boolean> outcomes, boolean isAck) {
        return (last, multiple) -> {
            for (long tag = multiple ? 1 : last; tag <= last; tag++) outcomes.putIfAbsent(tag, isAck);
        };
    }

    Object channelError() {
        try {
            return publisher.createChannel().queueDeclarePassive("missing");
        } catch (IOException error) {
            return ((AMQP.Channel.Close) ((ShutdownSignalException) error.getCause()).getReason()).getReplyCode();
        }
    }
}
