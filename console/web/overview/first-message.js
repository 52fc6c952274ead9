// What a newcomer sees while the broker is empty.
import { Button, Card, Command, html, Notice, Segmented, useSession, useState } from "../ui/index.js";

/** @typedef {"topic" | "queue" | "mqtt"} Way */
/** @typedef {Record<Way, string[] | null> & {addresses: Record<Way, string | null>}} Steps */

/** @type {{key: Way, label: string, clients: string, href: string, button: string}[]} */
const WAYS = [
  { key: "topic", label: "Kafka topic", clients: "Kafka", href: "/topics", button: "Create a topic in the console" },
  { key: "queue", label: "AMQP queue", clients: "RabbitMQ", href: "/queues", button: "Create a queue in the console" },
  { key: "mqtt", label: "MQTT", clients: "MQTT", href: "", button: "" },
];

/** @param {{steps: Steps}} props */
function Instructions({ steps }) {
  const [chosen, choose] = useState(/** @type {Way} */ ("topic"));
  const { login_required } = useSession();
  const ways = WAYS.filter(({ key }) => steps[key]);
  const { clients, href, button } = ways.find(({ key }) => key === chosen) ?? WAYS[0];
  const picker = html`<${Segmented} label="Protocol" value=${chosen} onChange=${choose} options=${ways.map(({ key, label }) => [key, label])} />`;
  return html`<${Card} title="Send your first message" hint="Nothing is stored here yet. Paste these lines into a terminal to send a message and read it back." actions=${picker}>
    <${Command} text=${steps[chosen]?.join("\n")} />
    <p class="muted small">
      ${chosen !== "mqtt" && html`In a source checkout, the program is <code>target/release/millrace</code>. `}
      ${login_required && (chosen === "mqtt" ? html`Add your login with <code>-u</code> and <code>-P</code>.` : html`Set <code>MILLRACE_PROFILE</code> to the file with your login.`)}
    </p>
    <div class="spread">
      ${steps.addresses[chosen] && html`<p>Or connect any ${clients} client to <code>${steps.addresses[chosen]}</code>.</p>`}
      ${href && html`<${Button} kind="primary" href=${href}>${button}<//>`}
    </div>
  <//>`;
}

/** Once the instructions have been followed, it links to the result. @param {{steps: Steps | null, hasTopics: boolean}} props */
export function FirstMessage({ steps, hasTopics }) {
  const [wasEmpty] = useState(steps !== null);
  if (steps) return html`<${Instructions} steps=${steps} />`;
  const links = hasTopics
    ? html`<${Button} kind="primary" href="/topics">Browse topics<//>`
    : html`<${Button} href="/queues">Browse queues<//><${Button} href="/mqtt/retained">Browse MQTT messages<//>`;
  return wasEmpty && html`<${Notice} title=${hasTopics ? "Your first topic is ready" : "Your first data has arrived"} actions=${links} />`;
}
