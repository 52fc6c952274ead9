// The dialogs that change queues, exchanges and bindings.
import { Action, Field, format, html, navigate, Notice, visible } from "../ui/index.js";
import { DEFAULT_EXCHANGE, hrefOf, NameField, tableOf } from "./common.js";

/** @import { Values } from "../ui/index.js" */
/** @import { Named } from "./common.js" */

const QUEUE_TYPES = [["", "Default"], "classic", "quorum", "stream"];
const QUEUE_ARGUMENTS = ["x-max-length", "x-max-length-bytes", "x-overflow", "x-max-priority", "x-delivery-limit", "x-expires", "x-dead-letter-exchange"];
/** @type {Record<string, string>} */
const EXCHANGE_TYPES = {
  direct: "Routes to the bindings whose key equals the routing key.",
  topic: "Matches the routing key against patterns: * is one word, # is any number of words.",
  fanout: "Routes to all bindings.",
  headers: "Matches the headers against the arguments of each binding.",
  "x-consistent-hash": "Spreads routing keys over the bindings, whose keys are weights.",
};

/** @param {string | undefined} seconds */
const milliseconds = (seconds) => (seconds ? Math.round(Number(seconds) * 1000) : undefined);

/** @param {string} verb */
const counted = (verb) => (/** @type {{message_count: number}} */ reply) => `${verb} ${format.plural(reply.message_count, "message")}`;

/** @param {string} kind @param {string} vhost */
const visit = (kind, vhost) => (/** @type {unknown} */ _, /** @type {Values} */ { name }) => navigate(hrefOf(kind, { vhost, name }));

/** @param {{vhost: string}} props */
export function DeclareQueue({ vhost }) {
  /** @param {Values} values */
  const request = ({ name, type, ttl, dead, pairs }) => ({
    method: "PUT", url: "queue", query: { vhost, name },
    body: { type: type || null, ttl_ms: milliseconds(ttl), dead_letter_queue: dead || null, arguments: tableOf(pairs) },
  });
  return html`<${Action} label="Declare queue" submit="Declare" kind="primary" request=${request} done="Queue declared" onDone=${visit("queue", vhost)}>
    ${(/** @type {Values} */ { dead }) => html`
      <${Field} name="name" label="Name" required hint=${`A durable queue in the virtual host ${visible(vhost)}`} />
      <div class="row fields">
        <${Field} name="type" label="Type" type="select" options=${QUEUE_TYPES} />
        <${Field} name="ttl" label="Message TTL in seconds" type="number" min="0" step="any" placeholder="No limit" />
      </div>
      <${NameField} name="dead" label="Dead-letter queue" kind="queue" vhost=${vhost} value=${dead} placeholder="None"
        hint="Gets the messages that expire or that consumers reject." />
      <${Field} name="pairs" label="Arguments" type="pairs" options=${QUEUE_ARGUMENTS} />`}
  <//>`;
}

/** @param {{vhost: string}} props */
export function DeclareExchange({ vhost }) {
  /** @param {Values} values */
  const request = ({ name, pairs, ...rest }) => ({ method: "PUT", url: "exchange", query: { vhost, name }, body: { ...rest, arguments: tableOf(pairs) } });
  return html`<${Action} label="Declare exchange" submit="Declare" kind="primary" initial=${{ type: "direct" }} request=${request}
    done="Exchange declared" onDone=${visit("exchange", vhost)}>
    ${(/** @type {Values} */ { type }) => html`
      <${Field} name="name" label="Name" required hint=${`A durable exchange in the virtual host ${visible(vhost)}`} />
      <${Field} name="type" label="Type" type="select" options=${Object.keys(EXCHANGE_TYPES)} hint=${EXCHANGE_TYPES[type]} />
      <${Field} name="delayed" label="Delayed" type="checkbox" hint="Holds each message for the time in its x-delay header." />
      <${Field} name="internal" label="Internal" type="checkbox" hint="Accepts messages only from other exchanges." />
      <${Field} name="pairs" label="Arguments" type="pairs" options=${["alternate-exchange"]} />`}
  <//>`;
}

/** @param {{vhost: string, queue?: string, exchange?: string, isDelayed?: boolean}} props */
export function Publish({ vhost, queue, exchange = DEFAULT_EXCHANGE, isDelayed }) {
  /** @param {Values} values */
  const request = ({ key, body, type, priority, delay, pairs }) => ({
    url: "exchange/publish", query: { vhost, name: exchange },
    body: {
      routing_key: queue ?? key, body, content_type: type || null, priority: priority ? Number(priority) : null,
      headers: { [isDelayed ? "x-delay" : "millrace-delay-ms"]: milliseconds(delay), ...tableOf(pairs) },
    },
  });
  const dropped = html`<${Notice} tone="warn" title="The message was dropped">No binding matches it, so it reached no queue.<//>`;
  return html`<${Action} label="Publish" title=${`Publish to ${queue ?? exchange}`} kind="primary" request=${request}
    result=${(/** @type {Values} */ { routed }) => !routed && dropped} done=${(/** @type {Values} */ { routed }) => `Message ${routed ? "published" : "dropped"}`}>
    ${!queue && html`<${Field} name="key" label="Routing key" />`}
    <${Field} name="body" label="Body" type="textarea" />
    <div class="row fields">
      <${Field} name="type" label="Content type" options=${["application/json", "text/plain"]} />
      <${Field} name="priority" label="Priority" type="number" min="0" max="255" />
      <${Field} name="delay" label="Delay in seconds" type="number" min="0" step="any" />
    </div>
    <${Field} name="pairs" label="Headers" type="pairs" />
  <//>`;
}

/** @param {{vhost: string, queue?: string, exchange?: string}} props */
export function Bind({ vhost, queue, exchange }) {
  /** @param {Values} values */
  const request = ({ source, kind, destination, key, pairs }) => ({
    url: "bindings", query: { vhost, source, [kind]: destination }, body: { routing_key: key, arguments: tableOf(pairs) },
  });
  return html`<${Action} label="Add binding" initial=${{ source: exchange, kind: "queue", destination: queue }} request=${request} done="Binding added">
    ${(/** @type {Values} */ { source, kind, destination }) => html`
      <${NameField} name="source" label="From exchange" kind="exchange" vhost=${vhost} value=${source} required />
      <div class="row fields">
        <${Field} name="kind" label="To" type="select" options=${["queue", "exchange"]} />
        <${NameField} name="destination" label="Destination" kind=${kind} vhost=${vhost} value=${destination} required />
      </div>
      <${Field} name="key" label="Binding key" hint="For a topic exchange, a pattern such as order.*.eu or order.#" />
      <${Field} name="pairs" label="Arguments" type="pairs" options=${["x-match"]} />`}
  <//>`;
}

/** @param {{vhost: string, edge: import("./graph.js").Edge}} props */
export const Unbind = ({ vhost, edge: { source, destination, id } }) => html`<${Action} label="Unbind" title="Remove the binding" small
  danger=${visible(`Messages that match only this binding will no longer go from ${source.name} to ${destination.name}.`)} done="Binding removed"
  request=${() => ({ method: "DELETE", url: "bindings", query: { vhost, source: source.name, [destination.kind]: destination.name, id } })} />`;

/** @param {Named & {small?: boolean, disabled?: boolean}} props */
export const Redrive = ({ vhost, name, ...button }) => html`<${Action} label="Redrive" title=${`Redrive ${name}`} ...${button} done=${counted("Redriving")}
  request=${(/** @type {Values} */ { count }) => ({ url: "queue/redrive", query: { vhost, name, count } })}>
  <p>Each dead letter returns to the queue where it last died. Other messages go to the end of this queue. Fix the cause first, or they will die again.</p>
  <${Field} name="count" label="Number of messages" type="number" min="1" placeholder="All that are ready" />
<//>`;

/** @param {Named & {count: number}} props */
export const Purge = ({ vhost, name, count }) => html`<${Action} label="Purge" title=${`Purge ${name}`} confirm=${name} done=${counted("Purged")}
  danger=${`This deletes the ready and scheduled messages, currently ${format.count(count)}. It cannot be undone. Unacknowledged messages stay.`}
  request=${() => ({ url: "queue/purge", query: { vhost, name } })} />`;

/** @param {Named} props */
export const DeleteQueue = ({ vhost, name }) => html`<${Action} label="Delete" title=${`Delete queue ${name}`} confirm=${name}
  danger="This deletes the queue with its messages and bindings, and cancels its consumers. It cannot be undone."
  request=${(/** @type {Values} */ conditions) => ({ method: "DELETE", url: "queue", query: { vhost, name, ...conditions } })}
  done=${counted("Deleted the queue and")} onDone=${() => navigate("/queues")}>
  <${Field} name="if_empty" label="Only if it is empty" type="checkbox" />
  <${Field} name="if_unused" label="Only if it has no consumers" type="checkbox" />
<//>`;

/** @param {Named} props */
export const DeleteExchange = ({ vhost, name }) => html`<${Action} label="Delete" title=${`Delete exchange ${name}`} confirm=${name}
  danger="This deletes the exchange with its bindings and any delayed messages. Clients that publish to it will get an error."
  request=${() => ({ method: "DELETE", url: "exchange", query: { vhost, name } })} done="Exchange deleted" onDone=${() => navigate("/exchanges")} />`;
