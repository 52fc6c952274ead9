import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;
import org.apache.kafka.streams.kstream.Materialized;

/** Counts the words of `lines` into `counts` exactly once, in a streams group, and prints what interactive queries would go by.
 *  The line "fail" shuts the application down. Arguments: brokers, a directory for its state, the number of the instance. */
public final class StreamsMember {
    private static volatile boolean failed;

    public static void main(String[] arguments) throws InterruptedException {
        StreamsBuilder builder = new StreamsBuilder();
        builder.<String, String>stream("lines").flatMapValues(StreamsMember::words).groupBy((key, word) -> word)
            .count(Materialized.as("counts")).toStream().mapValues(count -> count.toString()).to("counts");
        Properties settings = new Properties();
        settings.putAll(Map.of("application.id", "words", "group.protocol", "streams", "processing.guarantee", "exactly_once_v2",
            "bootstrap.servers", arguments[0], "state.dir", arguments[1], "application.server", "localhost:" + arguments[2],
            "default.key.serde", Serdes.StringSerde.class, "default.value.serde", Serdes.StringSerde.class,
            "num.stream.threads", 2));
        settings.putAll(Map.of("max.poll.records", 100, "commit.interval.ms", 1000, "transaction.timeout.ms", 20_000));
        KafkaStreams streams = new KafkaStreams(builder.build(), settings);
        streams.setUncaughtExceptionHandler(error ->
            failed ? StreamThreadExceptionResponse.SHUTDOWN_APPLICATION : StreamThreadExceptionResponse.SHUTDOWN_CLIENT);
        streams.start();
        while (!streams.state().hasCompletedShutdown()) {
            printMetadata(streams);
            Thread.sleep(200);
        }
        System.exit(0);
    }

    private static List<String> words(String line) {
        if (line.equals("fail")) {
            failed = true;
            throw new ArithmeticException("asked to fail");
        }
        // Slow enough that a kill interrupts a transaction.
        LockSupport.parkNanos(4_000_000);
        return List.of(line.split(" "));
    }

    private static void printMetadata(KafkaStreams streams) {
        try {
            var hosts = streams.metadataForAllStreamsClients();
            System.out.printf("{\"name\": \"metadata\", \"hosts\": %d, \"active\": %d, \"standby\": %d}%n", hosts.size(),
                hosts.stream().mapToInt(host -> host.topicPartitions().size()).sum(),
                hosts.stream().mapToInt(host -> host.standbyTopicPartitions().size()).sum());
        } catch (IllegalStateException shuttingDown) {
            System.out.println("{\"name\": \"metadata\"}");
        }
    }
}
