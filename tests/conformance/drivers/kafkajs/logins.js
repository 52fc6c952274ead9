// Round trips over TLS and SASL with KafkaJS. The command is in tests/conformance/README.md.
const { readFileSync } = require("fs");
const readline = require("readline");
const { setTimeout: sleep } = require("timers/promises");
const { Kafka, Partitioners, logLevel } = require("kafkajs");

async function roundTrip({ address, ca, identity, mechanism, user, secret, topic, values, pause_ms }) {
  const own = identity ? { cert: readFileSync(`${identity}.pem`), key: readFileSync(`${identity}.key`) } : {};
  const sasl = { mechanism, username: user, password: secret, oauthBearerProvider: async () => ({ value: secret }) };
  const kafka = new Kafka({
    brokers: [address],
    ssl: ca ? { ca: readFileSync(ca), ...own } : undefined,
    sasl: mechanism ? sasl : undefined,
    // The default of 10 s is longer than the test's sessions.
    reauthenticationThreshold: 1000,
    logLevel: logLevel.NOTHING,
  });
  const producer = kafka.producer({ createPartitioner: Partitioners.DefaultPartitioner, retry: { retries: 0 } });
  const consumer = kafka.consumer({ groupId: topic, maxWaitTimeInMs: 100 });
  const read = [];
  try {
    await producer.connect();
    for (const value of values) {
      await producer.send({ topic, messages: [{ value }] });
      await sleep(pause_ms);
    }
    await consumer.connect();
    await consumer.subscribe({ topic, fromBeginning: true });
    await new Promise((resolve, reject) => {
      consumer.on(consumer.events.CRASH, ({ payload }) => reject(payload.error));
      const eachMessage = async ({ message }) => read.push(message.value.toString()) === values.length && resolve();
      consumer.run({ eachMessage }).catch(reject);
    });
  } finally {
    await Promise.all([producer.disconnect(), consumer.disconnect()]);
  }
  return { values: read };
}

(async () => {
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const command = JSON.parse(line);
    const reply = command.op === "hello"
      ? { client: "kafkajs", cannot: [] }
      : await roundTrip(command).catch((error) => ({ error: String(error) }));
    process.stdout.write(JSON.stringify(reply) + "\n");
  }
  process.exit(0);
})();
