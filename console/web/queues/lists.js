// The lists of queues, exchanges, consumers, scheduled messages and dead letters.
import { Badge, Empty, format, html, Name, Notice, PagedTable, Stats, useQuery, useSession } from "../ui/index.js";
import { DeclareExchange, DeclareQueue, Redrive } from "./actions.js";
import { DEFAULT_EXCHANGE, DEFAULT_VHOST, hrefOf, Section } from "./common.js";

/** @import { Column, Content } from "../ui/index.js" */
/** @import { Load, Named, QueueRow } from "./common.js" */

/** @param {{kind?: string, row: Named, tab?: string, children?: Content}} props */
const Link = ({ kind = "queue", row, tab, children }) => html`<div class="row">
  <${Name} value=${row.name} href=${hrefOf(kind, row, tab)} />
  ${row.vhost !== DEFAULT_VHOST && html`<span class="muted small">in <${Name} value=${row.vhost} /></span>`}${children}
</div>`;

/** @param {Named & {kind?: string}} row */
const keyOf = ({ kind, vhost, name }) => JSON.stringify([kind, vhost, name]);

/** A table of the chosen virtual host, or of all. @param {object} props */
const List = (props) => html`<${PagedTable} query=${{ vhost: useQuery()[0].vhost }} rowKey=${keyOf} ...${props} />`;

/** @param {{title: string, example: string, children: Content}} props */
const Hint = ({ example, ...rest }) => html`<${Empty} command=${`millrace ${example} ${useSession().queue_command_options}`.trim()} ...${rest} />`;

/** @param {{queue: QueueRow}} props */
export const QueueBadges = ({ queue }) => html`${queue.down && html`<${Badge} tone="bad">down<//>`}${queue.exclusive && html`<${Badge}>exclusive<//>`}`;

/** @param {Partial<Load>} load */
export const loadStats = (load) => [
  { label: "Ready", value: format.count(load.ready) },
  { label: "Unacked", value: format.count(load.unacked) },
  { label: "Consumers", value: format.count(load.consumers) },
  { label: "Published", value: format.rate(load.publish_rate) },
  { label: "Delivered", value: format.rate(load.deliver_rate) },
];

/** @type {Column<QueueRow>} */
const SIZE = { key: "bytes", label: "Size", num: true, sort: true, wide: true, render: (row) => format.bytes(row.bytes) };
/** @type {Column<QueueRow>[]} */
const QUEUE_COLUMNS = [
  { key: "name", label: "Queue", sort: true, render: (row) => html`<${Link} row=${row}><${QueueBadges} queue=${row} /><//>` },
  { key: "type", label: "Type", wide: true },
  { key: "ready", label: "Ready", num: true, sort: true },
  { key: "unacked", label: "Unacked", num: true, sort: true, wide: true },
  { key: "delayed", label: "Scheduled", num: true, sort: true, wide: true },
  SIZE,
  {
    key: "consumers", label: "Consumers", num: true, sort: true,
    render: (row) => (row.ready && row.consumers === 0 ? html`<${Badge} tone="warn">none<//>` : format.count(row.consumers)),
  },
  { key: "publish_rate", label: "Published", num: true, sort: true, wide: true, render: (row) => format.rate(row.publish_rate) },
  { key: "deliver_rate", label: "Delivered", num: true, sort: true, wide: true, render: (row) => format.rate(row.deliver_rate) },
];

/** @param {{totals: Load & {queues: number, down: number, age_ms: number}}} list */
const summary = ({ totals }) => totals.queues > 0 && html`
  ${totals.down > 0 && html`<${Notice} tone="bad" title=${`${format.plural(totals.down, "queue is", "queues are")} down`}>
    Their leaders do not respond, and the totals leave them out. <a href="/cluster">Check the brokers.</a>
  <//>`}
  <${Stats} items=${[{ label: "Queues", value: format.count(totals.queues) }, ...loadStats(totals)]} />
  ${totals.queues > 10_000 && html`<p class="muted small">The totals and the order are from ${format.ago(Date.now() - totals.age_ms)}. The rows are current.</p>`}`;

export function QueueList() {
  const { amqp } = useSession();
  const empty = html`<${Hint} title="No queues yet" example="queue declare tasks">
    A queue holds messages until a consumer acknowledges them. Declare one here, or from any RabbitMQ client${amqp && html` at <code>${amqp}</code>`}.
  <//>`;
  return html`<${Section} title="Queues" actions=${(/** @type {string} */ vhost) => html`<${DeclareQueue} vhost=${vhost} />`}>
    ${() => html`<${List} label="Queues" url="queues" columns=${QUEUE_COLUMNS} sort="name" above=${summary} empty=${empty} />`}
  <//>`;
}

/** @type {Column<Named & {internal: boolean, bindings: number}>[]} */
const EXCHANGE_COLUMNS = [
  {
    key: "name", label: "Exchange", sort: true,
    render: (row) => html`<${Link} kind="exchange" row=${row}>${row.internal && html`<${Badge}>internal<//>`}<//>`,
  },
  { key: "type", label: "Type", sort: true },
  { key: "bindings", label: "Bindings", num: true, sort: true, render: (row) => (row.name === DEFAULT_EXCHANGE ? "all queues" : format.count(row.bindings)) },
];

export const ExchangeList = () => html`<${Section} title="Exchanges" actions=${(/** @type {string} */ vhost) => html`<${DeclareExchange} vhost=${vhost} />`}>
  ${() => html`<${List} label="Exchanges" url="exchanges" columns=${EXCHANGE_COLUMNS} sort="-bindings" empty="No exchanges that you may see" />`}
<//>`;

/** @type {Column<{vhost: string, queue: string, prefetch: number, ack_required: boolean}>[]} */
const CONSUMER_COLUMNS = [
  { key: "queue", label: "Queue", sort: true, render: ({ vhost, queue }) => html`<${Link} row=${{ vhost, name: queue }} />` },
  { key: "tag", label: "Consumer tag", sort: true },
  { key: "client", label: "Client", wide: true },
  { key: "user", label: "User", wide: true },
  { key: "address", label: "Address", wide: true },
  { key: "broker", label: "Broker", num: true, wide: true },
  { key: "prefetch", label: "Prefetch", num: true, wide: true, render: (row) => (row.ack_required ? row.prefetch || "no limit" : "auto-ack") },
  { key: "channel_unacked", label: "Unacked on channel", num: true, sort: true },
];

/** @param {{vhost?: string, queue?: string}} query */
export const Consumers = ({ vhost, queue }) => html`<${PagedTable} label="Consumers" url="queues/consumers" query=${{ vhost, queue }} sort="queue"
  columns=${CONSUMER_COLUMNS.slice(queue ? 1 : 0)}
  empty=${html`<${Empty} title="No consumers">Messages wait until an AMQP client subscribes. Clients that poll with basic.get are not listed.<//>`} />`;

export function ConsumerList() {
  const [{ vhost }] = useQuery();
  return html`<${Section} title="Consumers">${() => html`<${Consumers} vhost=${vhost} />`}<//>`;
}

/** @type {Column<Named & {kind: string}>[]} */
const SCHEDULED_COLUMNS = [
  { key: "name", label: "Waiting in", sort: true, render: (row) => html`<${Link} kind=${row.kind} row=${row} tab="scheduled" />` },
  { key: "kind", label: "Kind" },
  { key: "delayed", label: "Messages", num: true, sort: true },
];

export function ScheduledList() {
  const empty = html`<${Hint} title="No scheduled messages" example="queue publish tasks hello --header millrace-delay-ms=60000">
    Messages with a delay or a retry backoff appear here until they are due. Scheduled Kafka records are on their <a href="/topics">topic's page</a>.
  <//>`;
  return html`<${Section} title="Scheduled messages">
    ${() => html`<${List} label="Queues and exchanges" url="queues/scheduled" columns=${SCHEDULED_COLUMNS} sort="-delayed" empty=${empty} />`}
  <//>`;
}

/** @param {{vhost: string, names: string[], total: number}} props */
export const QueueLinks = ({ vhost, names, total }) => html`<span>
  ${names.map((name, at) => html`${at > 0 && ", "}<${Name} value=${name} href=${hrefOf("queue", { vhost, name })} />`)}
  ${total > names.length && ` and ${format.count(total - names.length)} more`}
</span>`;

/** @type {Column<QueueRow & {sources: string[], source_count: number}>[]} */
const DEAD_LETTER_COLUMNS = [
  QUEUE_COLUMNS[0],
  { key: "sources", label: "Gets dead letters from", wide: true, render: (row) => html`<${QueueLinks} vhost=${row.vhost} names=${row.sources} total=${row.source_count} />` },
  { key: "ready", label: "Messages", num: true, sort: true },
  SIZE,
  { key: "redrive", label: "", render: (row) => html`<${Redrive} vhost=${row.vhost} name=${row.name} small disabled=${!row.ready || row.type === "stream"} />` },
];

export function DeadLetterList() {
  const empty = html`<${Hint} title="No dead-letter queues" example="queue declare tasks --dead-letter-queue tasks.dead">
    Without one, messages that expire or are rejected are dropped. Declare a queue for them, and then name it in the queue that they come from.
  <//>`;
  return html`<${Section} title="Dead letters">
    ${() => html`<${List} label="Dead-letter queues" url="queues/dead-letters" columns=${DEAD_LETTER_COLUMNS} sort="-ready" empty=${empty} />`}
  <//>`;
}
