import com.rabbitmq.client.ShutdownSignalException;
import java.net.URI;
import java.util.*;
import java.util.concurrent.*;
import org.springframework.amqp.AmqpException;
import org.springframework.amqp.core.*;
import org.springframework.amqp.rabbit.connection.*;
import org.springframework.amqp.rabbit.core.*;
import org.springframework.amqp.rabbit.listener.SimpleMessageListenerContainer;
import org.springframework.amqp.rabbit.listener.adapter.*;

/** The patterns of amqp-clients with Spring AMQP's templates and listener containers. */
public class SpringPatterns implements AutoCloseable {
    final CachingConnectionFactory publisher, consumer;
    final RabbitTemplate template;
    final RabbitAdmin admin;
    final List<SimpleMessageListenerContainer> containers = new ArrayList<>();

    public static void main(String[] uris) throws Exception {
        try (var patterns = new SpringPatterns(uris)) {
            System.out.println("work queues: " + patterns.workQueues());
            System.out.println("fanout: " + patterns.route("fanout", "", ""));
            System.out.println("direct: " + patterns.route("direct", "a.x", "b.x"));
            System.out.println("topic: " + patterns.route("topic", "a.#", "*.x"));
            System.out.println("rpc with a reply queue: " + patterns.rpc(false));
            System.out.println("rpc with direct reply-to: " + patterns.rpc(true));
            System.out.println("confirms: " + patterns.confirms());
            System.out.println("channel error: " + patterns.channelError());
        }
        // Idle threads of Spring would keep the JVM alive for another minute.
        System.exit(0);
    }

    SpringPatterns(String[] uris) {
        publisher = new CachingConnectionFactory(URI.create(uris[0]));
        publisher.setPublisherConfirmType(CachingConnectionFactory.ConfirmType.CORRELATED);
        publisher.setPublisherReturns(true);
        consumer = new CachingConnectionFactory(URI.create(uris[1]));
        template = new RabbitTemplate(publisher);
        admin = new RabbitAdmin(consumer);
    }

    @Override
    public void close() {
        containers.forEach(SimpleMessageListenerContainer::stop);
        publisher.destroy();
        consumer.destroy();
    }

    SimpleMessageListenerContainer listen(String queue, AcknowledgeMode mode, MessageListener listener) {
        var container = new SimpleMessageListenerContainer(consumer);
        container.setQueueNames(queue);
        container.setAcknowledgeMode(mode);
        container.setChannelTransacted(mode == AcknowledgeMode.AUTO);
        container.setPrefetchCount(1);
        container.setReceiveTimeout(50);
        container.setMessageListener(listener);
        container.start();
        containers.add(container);
        return container;
    }

    /** Order only holds on one channel, and the template may otherwise use several. */
    void inOrder(Runnable sends) {
        template.invoke(operations -> {
            sends.run();
            return null;
        });
    }

    String workQueues() throws Exception {
        admin.declareQueue(QueueBuilder.durable("tasks").quorum().build());
        inOrder(() -> List.of("0", "1", "2", "3", "4").forEach(task -> template.convertAndSend("tasks", task)));
        var deliveries = new LinkedBlockingQueue<Message>();
        var failing = listen("tasks", AcknowledgeMode.MANUAL, deliveries::add);
        deliveries.take();
        listen("tasks", AcknowledgeMode.AUTO, deliveries::add);
        var done = new ArrayList<String>();
        while (done.size() < 5) {
            var task = deliveries.take();
            done.add(new String(task.getBody()) + (task.getMessageProperties().isRedelivered() ? "*" : ""));
            if (done.size() == 4) failing.stop();
        }
        return String.join(" ", done);
    }

    String route(String kind, String... patterns) throws Exception {
        Exchange exchange = new ExchangeBuilder(kind, kind).build();
        admin.declareExchange(exchange);
        var subscriptions = new ArrayList<BlockingQueue<Message>>();
        for (var pattern : patterns) {
            var queue = new AnonymousQueue();
            admin.declareQueue(queue);
            for (var key : List.of(pattern, "end")) admin.declareBinding(BindingBuilder.bind(queue).to(exchange).with(key).noargs());
            var deliveries = new LinkedBlockingQueue<Message>();
            listen(queue.getName(), AcknowledgeMode.NONE, deliveries::add);
            subscriptions.add(deliveries);
        }
        inOrder(() -> List.of("a.x", "b.x", "a.y.z", "end").forEach(key -> template.convertAndSend(kind, key, key)));
        var received = new StringJoiner(" | ");
        for (var subscription : subscriptions) {
            var bodies = new ArrayList<String>();
            while (!bodies.contains("end")) bodies.add(new String(subscription.take().getBody()));
            received.add(String.join(" ", bodies));
        }
        return received.toString();
    }

    String rpc(boolean isDirect) {
        admin.declareQueue(QueueBuilder.durable("rpc").build());
        ReplyingMessageListener<String, String> service = String::toUpperCase;
        var server = listen("rpc", AcknowledgeMode.AUTO, new MessageListenerAdapter(service));
        var client = new RabbitTemplate(publisher);
        client.setUseTemporaryReplyQueues(!isDirect);
        client.setUserCorrelationId(true);
        client.setReplyTimeout(30_000);
        var replies = new ArrayList<String>();
        for (var word : List.of("one", "two")) {
            var request = MessageBuilder.withBody(word.getBytes()).setContentType("text/plain");
            var reply = client.sendAndReceive("rpc", request.setCorrelationId(String.valueOf(replies.size() + 1)).build());
            var properties = reply.getMessageProperties();
            // The template silently falls back to a reply queue if its probe for direct reply-to fails.
            if (properties.getReceivedRoutingKey().startsWith(Address.AMQ_RABBITMQ_REPLY_TO) != isDirect) return reply.toString();
            replies.add(properties.getCorrelationId() + "=" + new String(reply.getBody()));
        }
        client.stop();
        server.stop();
        return String.join(" ", replies);
    }

    String confirms() {
        admin.declareQueue(QueueBuilder.durable("limited").maxLength(100L).overflow(QueueBuilder.Overflow.rejectPublish).build());
        template.setMandatory(true);
        var sent = new ArrayList<CorrelationData>();
        for (int number = 0; number <= 110; number++) {
            sent.add(new CorrelationData());
            template.convertAndSend("", number < 110 ? "limited" : "nowhere", "m", sent.get(number));
        }
        long acks = sent.stream().filter(each -> each.getFuture().join().isAck()).count();
        return "%d acks, %d nacks, return %d, depth %d".formatted(
            acks, sent.size() - acks, sent.get(110).getReturned().getReplyCode(), admin.getQueueInfo("limited").getMessageCount());
    }

    Object channelError() {
        try {
            return template.execute(channel -> channel.queueDeclarePassive("missing"));
        } catch (AmqpException error) {
            var signal = (ShutdownSignalException) error.getCause().getCause();
            // Spring recognizes this error by the class and method of the close.
            if (!RabbitUtils.isPassiveDeclarationChannelClose(signal)) return signal;
            return ((com.rabbitmq.client.AMQP.Channel.Close) signal.getReason()).getReplyCode();
        }
    }
}
