import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Round trips over TLS and SASL with the Java client. The command is in tests/conformance/README.md. */
public class Logins {
    private static final String SECURITY = "org.apache.kafka.common.security.";

    public static void main(String[] arguments) throws Exception {
        var json = new ObjectMapper();
        var input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null; ) {
            System.out.println(json.writeValueAsString(respond(json.readTree(line))));
        }
    }

    private static Map<String, Object> respond(JsonNode command) throws Exception {
        if (command.get("op").asText().equals("hello")) {
            return Map.of("client", "java", "cannot", List.of());
        }
        Path tokenFile = Files.createTempFile("token", null);
        try {
            return Map.of("values", roundTrip(command, settings(command, tokenFile)));
        } catch (Exception error) {
            Throwable cause = error;
            while (cause.getCause() != null) {
                cause = cause.getCause();
            }
            return Map.of("error", cause.toString());
        } finally {
            Files.delete(tokenFile);
        }
    }

    private static Map<String, Object> settings(JsonNode command, Path tokenFile) throws Exception {
        String ca = command.get("ca").asText(), identity = command.get("identity").asText();
        String mechanism = command.get("mechanism").asText(), secret = command.get("secret").asText();
        Map<String, Object> settings = new HashMap<>(Map.of(
            "bootstrap.servers", command.get("address").asText(), "security.protocol", command.get("protocol").asText(),
            "group.id", command.get("topic").asText(), "auto.offset.reset", "earliest", "fetch.max.wait.ms", 100));
        if (!ca.isEmpty()) {
            settings.putAll(Map.of("ssl.truststore.type", "PEM", "ssl.truststore.location", ca));
        }
        if (!identity.isEmpty()) {
            settings.putAll(Map.of("ssl.keystore.type", "PEM", "ssl.keystore.key", Files.readString(Path.of(identity + ".key")),
                "ssl.keystore.certificate.chain", Files.readString(Path.of(identity + ".pem"))));
        }
        if (mechanism.equals("OAUTHBEARER")) {
            String url = Files.writeString(tokenFile, secret).toUri().toURL().toString();
            System.setProperty("org.apache.kafka.sasl.oauthbearer.allowed.urls", url);
            settings.putAll(Map.of("sasl.mechanism", mechanism, "sasl.oauthbearer.token.endpoint.url", url,
                "sasl.jaas.config", SECURITY + "oauthbearer.OAuthBearerLoginModule required;",
                "sasl.login.callback.handler.class", SECURITY + "oauthbearer.OAuthBearerLoginCallbackHandler"));
        } else if (!mechanism.isEmpty()) {
            String module = SECURITY + (mechanism.equals("PLAIN") ? "plain.PlainLoginModule" : "scram.ScramLoginModule");
            settings.putAll(Map.of("sasl.mechanism", mechanism, "sasl.jaas.config",
                "%s required username=\"%s\" password=\"%s\";".formatted(module, command.get("user").asText(), secret)));
        }
        return settings;
    }

    private static List<String> roundTrip(JsonNode command, Map<String, Object> settings) throws Exception {
        String topic = command.get("topic").asText();
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            for (JsonNode value : command.get("values")) {
                producer.send(new ProducerRecord<>(topic, value.asText())).get();
                Thread.sleep(command.get("pause_ms").asLong());
            }
        }
        List<String> read = new ArrayList<>();
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            while (read.size() < command.get("values").size()) {
                consumer.poll(Duration.ofSeconds(1)).forEach(record -> read.add(record.value()));
            }
        }
        return read;
    }
}
