import java.time.Duration;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import org.apache.kafka.clients.consumer.CommitFailedException;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** The Java client's counterpart of switching_member.py, with the same arguments and output. */
public record SwitchingMember(Runnable commit) implements ConsumerRebalanceListener {
    static volatile boolean stop;

    public static void main(String[] arguments) {
        var settings = new HashMap<String, Object>(Map.of("fetch.max.wait.ms", 50));
        List.of(arguments).subList(1, arguments.length).forEach(it -> settings.put(it.split("=")[0], it.split("=")[1]));
        var closed = new CompletableFuture<Void>();
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            stop = true;
            closed.join();
        }));
        var writer = new StringSerializer();
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
             var producer = settings.containsKey("transactional.id") ? new KafkaProducer<>(settings, writer, writer) : null) {
            if (producer != null) {
                producer.initTransactions();
            }
            consumer.subscribe(List.of(arguments[0]), new SwitchingMember(producer == null ? consumer::commitSync : () -> { }));
            while (!stop) {
                var records = consumer.poll(Duration.ofMillis(50));
                records.forEach(record -> report("taken", List.of(record.value())));
                if (producer != null && !records.isEmpty()) {
                    copy(consumer, producer, records);
                }
            }
            reportPartitions("revoked", consumer.assignment());
        } finally {
            closed.complete(null);
        }
    }

    static void copy(KafkaConsumer<String, String> consumer, KafkaProducer<String, String> producer, ConsumerRecords<String, String> records) {
        producer.beginTransaction();
        try {
            records.forEach(record -> producer.send(new ProducerRecord<>(record.topic() + "-copy", record.value())));
            producer.sendOffsetsToTransaction(records.nextOffsets(), consumer.groupMetadata());
            producer.commitTransaction();
        } catch (CommitFailedException error) {
            producer.abortTransaction();
            records.partitions().forEach(partition -> consumer.seek(partition, records.records(partition).get(0).offset()));
        }
    }

    static void report(String name, List<?> values) {
        System.out.println("{\"name\": \"" + name + "\", \"time\": " + System.nanoTime() + ", \"values\": " + values + "}");
    }

    static void reportPartitions(String name, Collection<TopicPartition> partitions) {
        report(name, partitions.stream().map(TopicPartition::partition).toList());
    }

    @Override
    public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
        reportPartitions("assigned", partitions);
    }

    @Override
    public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
        // A cooperative member auto-commits before it rejoins, but keeps reading until this call.
        commit.run();
        reportPartitions("revoked", partitions);
    }

    @Override
    public void onPartitionsLost(Collection<TopicPartition> partitions) {
        reportPartitions("lost", partitions);
    }
}
