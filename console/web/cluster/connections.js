// The connections of Kafka, AMQP and MQTT clients.
import { Action, Button, Field, format, html, Notice, PagedTable, Segmented, useQuery, withQuery } from "../ui/index.js";
import { brokerLink, ClusterPage } from "./parts.js";

/** @typedef {{broker: number, protocol: keyof typeof PROTOCOLS, address: string}} Connection */

const PROTOCOLS = { kafka: "Kafka", amqp: "AMQP", mqtt: "MQTT" };

/** @param {Connection} connection */
const buttons = ({ broker, protocol, address }) => html`
  ${protocol === "amqp" && html`<${Button} small href=${withQuery("/channels", { q: address })}>Channels<//>`}
  <${Action} small label="Close" title=${`Close the connection from ${address}`} submit="Close connection" done="Connection closed"
    danger="Messages that the client has not acknowledged are delivered again. Most clients reconnect by themselves."
    request=${(/** @type {{reason?: string}} */ { reason }) => ({ url: "cluster/connections/close", body: { broker, address, reason: reason || null } })}>
    ${protocol !== "kafka" && html`<${Field} name="reason" label="Reason" hint="AMQP and MQTT 5 clients receive this text." />`}
  <//>`;

/** @type {import("../ui/index.js").Column<Connection>[]} */
const COLUMNS = [
  { key: "client_id", label: "Client", sort: true },
  { key: "protocol", label: "Protocol", render: ({ protocol }) => PROTOCOLS[protocol] },
  { key: "user", label: "User", sort: true, wide: true },
  { key: "address", label: "Address", sort: true, wide: true },
  { key: "broker", label: "Broker", sort: true, wide: true, render: ({ broker }) => brokerLink(broker) },
  { key: "listener", label: "Listener", wide: true },
  { key: "buttons", label: "", render: buttons },
];

/** @param {{unavailable: number[], omitted: number}} page */
const gaps = ({ unavailable, omitted }) => html`
  ${unavailable.length > 0 && html`<${Notice} tone="warn">These brokers did not list their connections: ${unavailable.join(", ")}.<//>`}
  ${omitted > 0 && html`<${Notice}>
    The list and its filter leave out ${format.plural(omitted, "connection")}. Find them with <code>millrace connection list</code>.
  <//>`}`;

export function Connections() {
  const [{ protocol = "" }, setQuery] = useQuery();
  const toolbar = html`<${Segmented} label="Protocol" value=${protocol} options=${[["", "All"], ...Object.entries(PROTOCOLS)]}
    onChange=${(/** @type {string} */ chosen) => setQuery({ protocol: chosen, page: null })} />`;
  return html`<${ClusterPage}>
    <${PagedTable} label="Connections" url="cluster/connections" query=${{ protocol }} columns=${COLUMNS} sort="client_id" above=${gaps}
      rowKey=${(/** @type {Connection} */ it) => `${it.broker} ${it.address}`} toolbar=${toolbar} empty="No clients are connected" />
  <//>`;
}
