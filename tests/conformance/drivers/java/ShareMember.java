import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Polls once for each input line. It prints the records in one line and reads their acknowledgement types, then commits and prints an empty line. */
public class ShareMember {
    public static void main(String[] arguments) throws Exception {
        Map<String, Object> settings = Map.of("bootstrap.servers", arguments[0], "group.id", arguments[1],
            "share.acknowledgement.mode", "explicit", "fetch.max.wait.ms", 20);
        var input = new BufferedReader(new InputStreamReader(System.in));
        try (var consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(arguments[2]));
            while (input.readLine() != null) {
                var records = consumer.poll(Duration.ofMillis(100));
                var line = new StringBuilder();
                records.forEach(record -> line.append(record.value() + " " + record.deliveryCount().orElseThrow() + " "));
                System.out.println(line);
                var types = List.of(input.readLine().split(" ")).iterator();
                records.forEach(record -> consumer.acknowledge(record, AcknowledgeType.valueOf(types.next())));
                for (var error : consumer.commitSync().values()) {
                    if (error.isPresent()) {
                        throw error.get();
                    }
                }
                System.out.println();
            }
        }
    }
}
