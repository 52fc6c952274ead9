import java.util.List;
import java.util.Map;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;

/** Counts the words of the topic `lines` into `counts`. Arguments: brokers, processing.guarantee, a directory for its state,
 *  and optionally a prefix for the topics and the application id. */
public final class WordCount {
    public static void main(String[] arguments) {
        String prefix = arguments.length > 3 ? arguments[3] : "";
        StreamsBuilder builder = new StreamsBuilder();
        builder.<String, String>stream(prefix + "lines").flatMapValues(line -> List.of(line.split(" ")))
            .groupBy((key, word) -> word).count().toStream().mapValues(count -> count.toString()).to(prefix + "counts");
        KafkaStreams streams = new KafkaStreams(builder.build(), new StreamsConfig(Map.of(
            "application.id", prefix + "words", "bootstrap.servers", arguments[0], "processing.guarantee", arguments[1], "state.dir", arguments[2],
            "default.key.serde", Serdes.StringSerde.class, "default.value.serde", Serdes.StringSerde.class,
            "commit.interval.ms", 100, "session.timeout.ms", 6000)));
        Runtime.getRuntime().addShutdownHook(new Thread(streams::close));
        streams.start();
    }
}
