// The patterns of mqtt-clients with MQTT.js: patterns.js PROTOCOL_LEVEL PUBLISHER_URL SUBSCRIBER_URL TOPIC
const { on } = require("node:events");
const mqtt = require("mqtt");

const [level, here, there, topic] = process.argv.slice(2);

async function connect(url, options = {}) {
  const client = mqtt.connect(url, { protocolVersion: Number(level), reconnectPeriod: 0, ...options });
  const messages = on(client, "message");
  client.next = async () => (await messages.next()).value[2];
  client.show = async () => {
    const { payload, qos, retain } = await client.next();
    return `${payload}@${qos}${retain ? "r" : ""}`;
  };
  client.connack = await new Promise((resolve, reject) => client.once("connect", resolve).once("error", reject));
  return client;
}

async function main() {
  const session = { clientId: topic, clean: false, properties: { sessionExpiryInterval: 60 } };
  const publisher = await connect(here, { will: { topic, payload: "gone", qos: 1 } });
  await publisher.publishAsync(`${topic}/state`, "kept", { qos: 1, retain: true });
  let subscriber = await connect(there, session);
  await subscriber.subscribeAsync(`${topic}/#`, { qos: 2 });
  console.log("retained:", await subscriber.show());
  for (const qos of [2, 1, 0]) {
    await publisher.publishAsync(topic, "m", { qos });
    console.log(`qos ${qos}:`, await subscriber.show());
  }
  const large = Buffer.alloc(900_000, "0123456");
  await publisher.publishAsync(topic, large);
  console.log("large:", String(large.equals((await subscriber.next()).payload)));

  await subscriber.endAsync();
  await publisher.publishAsync(topic, "missed", { qos: 1 });
  subscriber = await connect(here, session);
  console.log(`resumed: ${subscriber.connack.sessionPresent}`, await subscriber.show());
  publisher.stream.destroy();
  console.log("will:", await subscriber.show());
  await subscriber.endAsync();
  process.exit(0);
}

main();
