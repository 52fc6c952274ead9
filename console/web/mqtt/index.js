// MQTT clients, their subscriptions, and retained and delayed messages.
import { MessageDetails } from "../queues/peek.js";
import {
  Action, address, Badge, Button, Empty, Facts, format, html, Loaded, Name, Page, PagedTable, request, Search, Table, Tabs, Time,
  useApi, usePoll, useQuery, useSession, useStore, withQuery,
} from "../ui/index.js";

/** @import { Column, Content } from "../ui/index.js" */
/**
 * @typedef {{protocol: string, address: string, tls: boolean, connected_at_ms: number, keep_alive_s: number, received_bytes: number,
 *   sent_bytes: number}} Connection
 * @typedef {{filter: string, qos: number}} Subscription
 * @typedef {{client_id: string, user: string, broker: number | null, connection: Connection | null, persistent: boolean, will: boolean,
 *   expires_in_ms: number | null, subscriptions: Subscription[], subscription_count: number}} Client
 * @typedef {{topic: string, payload_bytes: number, expires_in_ms: number | null}} Retained
 */

const TABS = [
  { label: "Clients", href: "/mqtt" },
  { label: "Subscriptions", href: "/mqtt/subscriptions" },
  { label: "Retained messages", href: "/mqtt/retained" },
  { label: "Delayed messages", href: "/mqtt/delayed" },
];
const BY_CLIENT = { url: "mqtt/clients", search: "Client id starts with", noun: "clients" };

/** @param {{title: string, tool: string, options: string, children: Content}} props */
function Hint({ title, tool, options, children }) {
  const { mqtt } = useSession();
  return html`<${Empty} title=${title} command=${mqtt && `${tool} -L ${mqtt}/hello ${options}`}>
    ${children} ${!mqtt && html`This broker has no MQTT listener: start it with <code>--mqtt-listen HOST:PORT</code>.`}
  <//>`;
}

/**
 * A list that is paged with a cursor. Each page is an entry in the browser's history.
 * @param {{url: string, search: string, noun: string, toQuery?: (text: string) => string, empty: Content, children: (items: any[]) => Content}} props
 */
function CursorList({ url, search, noun, toQuery = String, empty, children }) {
  const [{ q = "", from }, setQuery] = useQuery();
  const { pathname } = useStore(address);
  const result = useApi(url, { q: toQuery(q), from }, { keep: true });
  /** @param {{items: unknown[], next: string | null}} page */
  const list = ({ items, next }) => html`
    ${items.length ? children(items) : q || from || next ? html`<${Empty} title=${next ? "No matches so far" : "Nothing matches the filter"} />` : empty}
    ${(from || next) && html`<nav class="row" aria-label=${`Pages of ${noun}`}>
      ${from && html`<${Button} small href=${withQuery(pathname, { q })}>First ${noun}<//>`}
      ${next && html`<${Button} small href=${withQuery(pathname, { q, from: next })}>Next ${noun}<//>`}
    </nav>`}`;
  return html`<${Page} title="MQTT">
    <${Tabs} tabs=${TABS} />
    <${Search} label=${search} value=${q} onChange=${(/** @type {string} */ text) => setQuery({ q: text, from: null })} />
    <${Loaded} result=${result}>${list}<//>
  <//>`;
}

/** @param {Client} client */
const stateOf = ({ broker }) => (broker === null ? html`<${Badge}>offline<//>` : html`<${Badge} tone="ok">connected<//>`);

const SUBSCRIPTION_COLUMNS = [{ key: "filter", label: "Topic filter", sort: true }, { key: "qos", label: "QoS", num: true }];

/** @type {Column<Client>[]} */
const CLIENT_COLUMNS = [
  { key: "client_id", label: "Client id" },
  { key: "state", label: "State", render: stateOf },
  { key: "persistent", label: "Session", wide: true, render: ({ persistent }) => (persistent ? "persistent" : "transient") },
  { key: "subscription_count", label: "Subscriptions", num: true, wide: true },
  { key: "queued", label: "Queued", num: true, wide: true },
  { key: "in_flight", label: "In flight", num: true, wide: true },
  { key: "dropped", label: "Dropped", num: true, wide: true },
  {
    key: "delete", label: "",
    render: ({ client_id: name }) => html`<${Action} label="Delete" title=${`Delete the session of ${name}`} small done="Session deleted"
      danger="This deletes its subscriptions and queued messages, disconnects the client, and publishes its will."
      request=${() => ({ method: "DELETE", url: "mqtt/clients", body: { name } })} />`,
  },
];

/** @param {Client} client */
function clientDetails({ user, broker, connection, will, expires_in_ms, subscriptions, subscription_count }) {
  const connected = connection ? [
    ["Protocol", connection.protocol + (connection.tls ? " over TLS" : "")],
    ["Address", connection.address],
    ["Connected", html`<${Time} ms=${connection.connected_at_ms} relative />`],
    ["Keep-alive", connection.keep_alive_s ? format.duration(connection.keep_alive_s * 1000) : "Off"],
    ["Traffic", `${format.bytes(connection.received_bytes)} in, ${format.bytes(connection.sent_bytes)} out`],
  ] : [];
  const facts = [
    ["User", html`<${Name} value=${user} />`], ["Broker", broker], ...connected, ["Will", will ? "Yes" : "No"],
    ["Expires in", expires_in_ms && format.duration(expires_in_ms)],
    ["Subscriptions", format.count(subscription_count) + (subscription_count > subscriptions.length ? `, of which ${subscriptions.length} are listed` : "")],
  ];
  return html`<div class="grid">
    <div><${Facts} items=${facts} /></div>
    ${subscription_count > 0 && html`<div><${Table} label="Subscriptions" columns=${SUBSCRIPTION_COLUMNS} rows=${subscriptions} /></div>`}
  </div>`;
}

const Clients = () => html`<${CursorList} ...${BY_CLIENT}
  empty=${html`<${Hint} title="No MQTT clients" tool="mosquitto_sub" options="-v">Connected clients and persistent sessions appear here.<//>`}>
  ${(/** @type {Client[]} */ rows) =>
    html`<${Table} label="Clients" columns=${CLIENT_COLUMNS} rows=${rows} rowKey=${(/** @type {Client} */ row) => row.client_id} expand=${clientDetails} />`}
<//>`;

function Subscriptions() {
  const empty = html`<${Hint} title="No subscriptions" tool="mosquitto_sub" options="-v">The topic filters of the clients appear here.<//>`;
  /** @type {Column<Client>[]} */
  const columns = [
    { key: "client_id", label: "Client id", sort: true, render: (row) => html`<${Name} value=${row.client_id} href=${withQuery("/mqtt", { q: row.client_id })} />` },
    { key: "state", label: "State", wide: true, render: stateOf },
    ...SUBSCRIPTION_COLUMNS,
  ];
  return html`<${CursorList} ...${BY_CLIENT} empty=${empty}>
    ${(/** @type {Client[]} */ clients) => html`<${PagedTable} label="Subscriptions" prefix="filters_" filter=${false} pageSize=${200} columns=${columns}
      rows=${clients.flatMap((client) => client.subscriptions.map((it) => ({ ...client, ...it })))} empty="These clients have no subscriptions" />`}
  <//>`;
}

/** @type {Column<Retained>[]} */
const RETAINED_COLUMNS = [
  { key: "topic", label: "Topic" },
  { key: "qos", label: "QoS", num: true, wide: true },
  { key: "size", label: "Size", num: true, render: (row) => format.bytes(row.payload_bytes) },
  { key: "expiry", label: "Expires in", num: true, wide: true, render: (row) => (row.expires_in_ms === null ? "never" : format.duration(row.expires_in_ms)) },
  {
    key: "delete", label: "",
    render: ({ topic: name }) => html`<${Action} label="Delete" title=${`Delete the retained message of ${name}`} small done="Retained message deleted"
      danger="New subscribers will no longer get this message. Current subscribers are not notified."
      request=${() => ({ method: "DELETE", url: "mqtt/retained", body: { name } })} />`,
  },
];

/** @param {Retained} props */
function RetainedMessage({ topic }) {
  const result = usePoll((signal) => request("POST", "mqtt/retained/read", { body: { name: topic }, signal }), [topic], { every: 0 });
  return html`<${Loaded} result=${result}>${() => html`<${MessageDetails} message=${result.data} />`}<//>`;
}

/** A topic without wildcards also finds those below it. @param {string} text */
const toFilter = (text) => (!text || /[+#]/.test(text) ? text : `${text.replace(/\/$/, "")}/#`);

const RetainedList = () => html`<${CursorList} url="mqtt/retained" search="Topic or filter, such as home/+/door" noun="topics" toQuery=${toFilter}
  empty=${html`<${Hint} title="No retained messages" tool="mosquitto_pub" options="--retain -m world">A topic's retained message goes to each new subscriber.<//>`}>
  ${(/** @type {Retained[]} */ rows) => html`<${Table} label="Retained messages" columns=${RETAINED_COLUMNS} rows=${rows}
    rowKey=${(/** @type {Retained} */ row) => row.topic} expand=${(/** @type {Retained} */ row) => html`<${RetainedMessage} topic=${row.topic} />`} />`}
<//>`;

/** @type {Column<{payload_bytes: number, due_in_ms: number}>[]} */
const DELAYED_COLUMNS = [
  { key: "topic", label: "Topic" },
  { key: "qos", label: "QoS", num: true, wide: true },
  { key: "size", label: "Size", num: true, render: (row) => format.bytes(row.payload_bytes) },
  { key: "due", label: "Due in", num: true, render: (row) => format.duration(row.due_in_ms) },
];

/** @param {{messages: number, size_bytes: number, items: unknown[]}} delayed */
const delayedList = ({ messages, size_bytes, items }) => (messages === 0
  ? html`<${Empty} title="No delayed messages">To delay a message, publish it to <code>$delayed/SECONDS/TOPIC</code>.<//>`
  : html`<div class="spread">
      <p><b>${format.plural(messages, "message")}</b><span class="muted">, ${format.bytes(size_bytes)} on each replica</span></p>
      <${Action} label="Cancel all" title="Cancel all delayed messages" submit="Do not publish" confirm="cancel all"
        danger="The delayed messages of all clients will never be published." request=${() => ({ method: "DELETE", url: "mqtt/delayed" })}
        done=${(/** @type {{cancelled: number}} */ { cancelled }) => `${format.plural(cancelled, "message")} cancelled`} />
    </div>
    <${Table} label="The next delayed messages" columns=${DELAYED_COLUMNS} rows=${items} />`);

function DelayedList() {
  // Each request makes the stores read messages from disk.
  const result = useApi("mqtt/delayed", {}, { every: 15_000 });
  return html`<${Page} title="MQTT"><${Tabs} tabs=${TABS} /><${Loaded} result=${result}>${delayedList}<//><//>`;
}

export const routes = { "/mqtt": Clients, "/mqtt/subscriptions": Subscriptions, "/mqtt/retained": RetainedList, "/mqtt/delayed": DelayedList };
