import java.util.Arrays;
import java.util.Random;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import org.eclipse.paho.mqttv5.client.*;
import org.eclipse.paho.mqttv5.client.persist.MemoryPersistence;
import org.eclipse.paho.mqttv5.common.*;
import org.eclipse.paho.mqttv5.common.packet.MqttProperties;

/** The patterns of mqtt-clients with Paho: MqttPatterns PUBLISHER_URL SUBSCRIBER_URL TOPIC. */
public class MqttPatterns implements MqttCallback {
    static final BlockingQueue<MqttMessage> MESSAGES = new LinkedBlockingQueue<>();

    static MqttClient client(String url, String id) throws MqttException {
        var client = new MqttClient(url, id, new MemoryPersistence());
        client.setCallback(new MqttPatterns());
        return client;
    }

    static String show() throws InterruptedException {
        var message = MESSAGES.take();
        return new String(message.getPayload()) + "@" + message.getQos() + (message.isRetained() ? "r" : "");
    }

    public static void main(String[] arguments) throws Exception {
        String here = arguments[0], there = arguments[1], topic = arguments[2];
        var session = new MqttConnectionOptionsBuilder().cleanStart(false).sessionExpiryInterval(60L).build();
        MqttClient publisher = client(here, ""), subscriber = client(there, topic);
        publisher.connect(new MqttConnectionOptionsBuilder().will(topic, new MqttMessage("gone".getBytes(), 1, false, null)).build());
        publisher.publish(topic + "/state", "kept".getBytes(), 1, true);
        subscriber.connect(session);
        subscriber.subscribe(topic + "/#", 2);
        System.out.println("retained: " + show());
        for (int qos = 2; qos >= 0; qos--) {
            publisher.publish(topic, "m".getBytes(), qos, false);
            System.out.println("qos " + qos + ": " + show());
        }
        var large = new byte[900_000];
        new Random(1).nextBytes(large);
        publisher.publish(topic, large, 0, false);
        System.out.println("large: " + Arrays.equals(large, MESSAGES.take().getPayload()));

        subscriber.disconnect();
        publisher.publish(topic, "missed".getBytes(), 1, false);
        System.out.println("resumed: " + client(here, topic).connectWithResult(session).getSessionPresent() + " " + show());
        publisher.disconnectForcibly(0, 1, false);
        System.out.println("will: " + show());
        System.exit(0);
    }

    public void messageArrived(String topic, MqttMessage message) { MESSAGES.add(message); }
    public void mqttErrorOccurred(MqttException error) { error.printStackTrace(); }
    public void disconnected(MqttDisconnectResponse response) { System.err.println(response); }
    public void deliveryComplete(IMqttToken token) {}
    public void connectComplete(boolean reconnect, String url) {}
    public void authPacketArrived(int code, MqttProperties properties) {}
}
