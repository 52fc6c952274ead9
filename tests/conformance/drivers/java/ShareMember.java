import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Polls once for each input line. It prints each record and reads its acknowledgement type, then commits and prints an empty line. */
public class ShareMember {
    public static void main(String[] arguments) throws Exception {
        Map<String, Object> settings = Map.of("bootstrap.servers", arguments[0], "group.id", arguments[1],
            "share.acknowledgement.mode", "explicit", "fetch.max.wait.ms", 20);
        var input = new BufferedReader(new InputStreamReader(System.in));
        try (var consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(arguments[2]));
            while (input.readLine() != null) {
                for (var record : consumer.poll(Duration.ofMillis(100))) {
                    System.out.println(record.value() + " " + record.deliveryCount().orElseThrow());
                    consumer.acknowledge(record, AcknowledgeType.valueOf(input.readLine()));
                }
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
