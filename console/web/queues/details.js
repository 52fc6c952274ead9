// The page of one queue, and of one exchange.
import {
  Badge, Button, Card, Chart, Empty, Facts, format, html, Loaded, Name, Notice, Page, path, Stats, Tabs, useApi, useEffect, useQuery, useState,
} from "../ui/index.js";
import { DeleteExchange, DeleteQueue, Publish, Purge } from "./actions.js";
import { DEFAULT_VHOST, DELAYED_TYPE, factsOf, hrefOf } from "./common.js";
import { Consumers, loadStats, QueueBadges } from "./lists.js";
import { Peek } from "./peek.js";
import { Bindings, RouteTester } from "./routing.js";

/** @import { Content } from "../ui/index.js" */
/** @import { Load, Named, QueueRow } from "./common.js" */
/**
 * @typedef {{durable: boolean, auto_delete: boolean, arguments: Record<string, unknown>, policy?: string, operator_policy?: string,
 *   effective_policy_definition?: Record<string, unknown>, delivery_limit?: number | string}} Settings
 * @typedef {QueueRow & {settings: Settings, topic: string | null, placement: {leader: number | null, replicas: number[], in_sync: number[]}}} Details
 * @typedef {{id?: string, label: string, count?: number, content: Content}} Pane
 */

const SAMPLES_MAX = 720;

/** @param {{kind: string, object: Named, tab?: string, panes: (Pane | false)[]}} props */
function Panes({ kind, object, tab, panes }) {
  const shown = panes.filter((pane) => pane !== false);
  return html`<${Tabs} tabs=${shown.map(({ id, label, count }) => ({ label, count: count || null, href: hrefOf(kind, object, id) }))} />
    <div class="stack" key=${tab ?? ""}>${(shown.find(({ id }) => id === tab) ?? shown[0]).content}</div>`;
}

/** @param {{settings: Settings, facts?: Content[][]}} props */
function SettingsPane({ settings, facts = [] }) {
  const { durable, auto_delete, policy, operator_policy, delivery_limit, effective_policy_definition } = settings;
  const policies = [policy, operator_policy].filter(Boolean).join(", ");
  const given = factsOf(settings.arguments);
  return html`<div class="grid">
    <${Card} title="Properties">
      <${Facts} items=${[["Durable", durable ? "Yes" : "No"], ["Auto-delete", auto_delete ? "Yes" : "No"], ["Delivery limit", delivery_limit], ...facts]} />
    <//>
    <${Card} title="Arguments">${given.length ? html`<${Facts} items=${given} />` : html`<p class="muted">None</p>`}<//>
    ${policies && html`<${Card} title="Policy" hint=${html`<${Name} value=${policies} />`}><${Facts} items=${factsOf(effective_policy_definition)} /><//>`}
  </div>`;
}

/** The samples since the page was opened. @param {Details} queue */
function useSamples(queue) {
  const [samples, setSamples] = useState(/** @type {(QueueRow & {time: number})[]} */ ([]));
  useEffect(() => setSamples((old) => [...old.slice(1 - SAMPLES_MAX), { ...queue, time: Date.now() }]), [queue]);
  return samples;
}

/** The brokers' history, continued by the page's own samples. @param {{queue: Named, recent: ReturnType<typeof useSamples>}} props */
function Charts({ queue: { vhost, name }, recent }) {
  /** @type {typeof recent} */
  const history = useApi("queue/history", { vhost, name }, { every: 10_000 }).data?.items ?? [];
  const end = history.at(-1)?.time ?? 0;
  const samples = [...history, ...recent.filter(({ time }) => time > end)];
  /** @param {string} label @param {keyof Load} key */
  const line = (label, key) => ({ label, values: samples.map((sample) => sample[key] ?? null) });
  const shared = { times: samples.map(({ time }) => time), height: 220, hint: history.length ? "up to the last hour" : "since you opened this page" };
  return html`<div class="grid">
    <${Chart} title="Depth" ...${shared} format=${format.count} series=${[line("Ready", "ready"), line("Unacked", "unacked"), line("Scheduled", "delayed")]} />
    <${Chart} title="Rates" ...${shared} format=${format.rate}
      series=${[line("Published", "publish_rate"), line("Delivered", "deliver_rate"), line("Acked", "ack_rate")]} />
  </div>`;
}

/** @param {Details} queue */
function messagesOf({ vhost, name, type, topic, exclusive, ready }) {
  if (exclusive) return html`<${Empty} title="This queue is exclusive">Only the connection that declared it may read its messages.<//>`;
  if (type !== "stream") return html`<${Peek} kind="queue" vhost=${vhost} name=${name} total=${ready} />`;
  return html`<${Empty} title="A stream keeps its messages in a topic" actions=${html`<${Button} href=${path`/topics/${topic}`}>Browse the topic<//>`} />`;
}

/** @param {Details} queue */
const isReadable = (queue) => queue.type !== "stream" && !queue.exclusive;

/** @param {{queue: Details, tab?: string}} props */
function QueueBody({ queue, tab }) {
  const { vhost, name, topic, delayed, placement } = queue;
  const samples = useSamples(queue);
  const facts = [
    ["Leader", placement.leader === null ? "None" : `Broker ${placement.leader}`],
    ["Replicas on brokers", placement.replicas.join(", ")],
    ["In sync on brokers", placement.in_sync.join(", ")],
    ["Topic", topic && html`<${Name} value=${topic} href=${path`/topics/${topic}`} />`],
  ];
  const panes = [
    { label: "Messages", count: queue.ready, content: messagesOf(queue) },
    isReadable(queue) && { id: "scheduled", label: "Scheduled", count: delayed, content: html`<${Peek} kind="queue" vhost=${vhost} name=${name} delayed total=${delayed} />` },
    { id: "consumers", label: "Consumers", count: queue.consumers, content: html`<${Consumers} vhost=${vhost} queue=${name} />` },
    { id: "bindings", label: "Bindings", content: html`<${Bindings} vhost=${vhost} queue=${name} />` },
    queue.type !== "stream" && { id: "charts", label: "Charts", content: html`<${Charts} queue=${queue} recent=${samples} />` },
    { id: "settings", label: "Settings", content: html`<${SettingsPane} settings=${queue.settings} facts=${facts} />` },
  ];
  return html`
    ${queue.down && html`<${Notice} tone="bad" title="This queue is down">Its leader does not respond. <a href="/cluster">Check the brokers.</a><//>`}
    ${queue.type !== "stream" && html`<${Stats} items=${[...loadStats(queue), { label: "Size", value: format.bytes(queue.bytes) }]} />`}
    <${Panes} kind="queue" object=${queue} tab=${tab} panes=${panes} />`;
}

/** @param {string} vhost */
const subtitleOf = (vhost) => vhost !== DEFAULT_VHOST && html`In the virtual host <${Name} value=${vhost} />`;

/** @param {{name: string, tab?: string}} props */
export function Queue({ name, tab }) {
  const [{ vhost = DEFAULT_VHOST }] = useQuery();
  /** @type {import("../ui/index.js").Result<Details>} */
  const result = useApi("queue", { vhost, name }, { every: 2500 });
  const queue = result.data;
  const actions = queue && html`<${Publish} vhost=${vhost} queue=${name} />
    ${isReadable(queue) && html`<${Purge} vhost=${vhost} name=${name} count=${Number(queue.ready) + Number(queue.delayed)} />`}
    ${!queue.exclusive && html`<${DeleteQueue} vhost=${vhost} name=${name} />`}`;
  return html`<${Page} title=${name} crumbs=${[["Queues", "/queues"]]} subtitle=${subtitleOf(vhost)} actions=${actions}
    badges=${queue && html`<${Badge}>${queue.type}<//><${QueueBadges} queue=${queue} />`}>
    <${Loaded} result=${result}>${() => html`<${QueueBody} queue=${queue} tab=${tab} />`}<//>
  <//>`;
}

/** @param {{name: string, tab?: string}} props */
export function Exchange({ name, tab }) {
  const [{ vhost = DEFAULT_VHOST }] = useQuery();
  /** @type {import("../ui/index.js").Result<Settings & {type: string, internal: boolean, messages_delayed?: number}>} */
  const result = useApi("exchange", { vhost, name });
  const exchange = result.data;
  const [isDelayed, count] = [exchange?.type === DELAYED_TYPE, exchange?.messages_delayed];
  const actions = exchange && html`${!exchange.internal && html`<${Publish} vhost=${vhost} exchange=${name} isDelayed=${isDelayed} />`}
    ${!name.startsWith("amq.") && html`<${DeleteExchange} vhost=${vhost} name=${name} />`}`;
  const panes = [
    { label: "Routing", content: html`<${RouteTester} vhost=${vhost} exchange=${name} />` },
    isDelayed && { id: "scheduled", label: "Scheduled", count, content: html`<${Peek} kind="exchange" vhost=${vhost} name=${name} delayed total=${count} />` },
    { id: "settings", label: "Settings", content: html`<${SettingsPane} settings=${exchange} />` },
  ];
  return html`<${Page} title=${name} crumbs=${[["Queues", "/queues"], ["Exchanges", "/exchanges"]]} subtitle=${subtitleOf(vhost)} actions=${actions}
    badges=${exchange && html`<${Badge}>${exchange.type}<//>${exchange.internal && html`<${Badge}>internal<//>`}`}>
    <${Loaded} result=${result}>${() => html`<${Panes} kind="exchange" object=${{ vhost, name }} tab=${tab} panes=${panes} />`}<//>
  <//>`;
}
