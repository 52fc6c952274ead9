// Bindings as a picture and a table, and "where would this routing key go".
import { useRemoteEdges } from "../links/edges.js";
import { Button, Card, Empty, Field, format, html, Loaded, Name, Notice, PagedTable, request, usePoll, useQuery, useState } from "../ui/index.js";
import { Bind, Unbind } from "./actions.js";
import { DEFAULT_EXCHANGE, hrefOf, NameField, Section, tableOf } from "./common.js";
import { Graph, ruleOf } from "./graph.js";
import { QueueLinks } from "./lists.js";

/** @import { Edge, Vertex } from "./graph.js" */
/** @typedef {{routed: boolean, mqtt: boolean, queues: string[], queue_count: number, steps: Edge[]}} Trace */

/** More bindings make the picture unreadable. */
const PAGE_SIZE = 25;

/** @param {{vhost: string, queue?: string, exchange?: string, trace?: Trace}} props */
export function Bindings({ vhost, queue, exchange, trace }) {
  const [{ q = "" }] = useQuery();
  const remote = useRemoteEdges({ vhost, queue, exchange })
    .filter(({ source, destination, label }) => [source.name, destination.name, label].some((text) => text?.toLowerCase().includes(q.toLowerCase())));
  const link = (/** @type {Vertex} */ { kind, name }) => html`<${Name} value=${name} href=${hrefOf(kind, { vhost, name })} />`;
  /** @type {import("../ui/index.js").Column<Edge>[]} */
  const columns = [
    { key: "source", label: "From exchange", sort: true, render: (edge) => link(edge.source) },
    { key: "routing_key", label: "Key and arguments", sort: true, render: (edge) => html`<${Name} value=${ruleOf(edge)} />` },
    { key: "destination", label: "To", sort: true, render: ({ destination }) => html`${link(destination)} <span class="muted small">${destination.kind}</span>` },
    { key: "unbind", label: "", render: (edge) => html`<${Unbind} vhost=${vhost} edge=${edge} />` },
  ];
  /** @param {{items: Edge[], fallbacks: Edge[], total: number}} page */
  const picture = ({ items, fallbacks, total }) => {
    const notes = [
      total > items.length && `This shows ${items.length} of ${format.count(total)} bindings. Filter or page the table to see others.`,
      remote.length > PAGE_SIZE && `Only ${PAGE_SIZE} routes of links, shovels and bridges are shown.`,
    ];
    return html`<${Graph} vhost=${vhost} edges=${[...remote.slice(0, PAGE_SIZE), ...items, ...fallbacks]} taken=${trace?.steps} note=${notes.filter(Boolean).join(" ")} />`;
  };
  const empty = html`<${Empty} title="No bindings">
    A binding sends matching messages from an exchange to a queue. The default exchange needs none: it delivers to the queue that the routing key names.
  <//>`;
  return html`<${PagedTable} label="Bindings" url="bindings" query=${{ vhost, queue, exchange }} columns=${columns} sort="source" pageSize=${PAGE_SIZE}
    rowKey=${(/** @type {Edge} */ edge) => JSON.stringify(edge)} above=${picture} empty=${empty}
    toolbar=${exchange !== DEFAULT_EXCHANGE && html`<${Bind} vhost=${vhost} queue=${queue} exchange=${exchange} />`} />`;
}

/** @param {{vhost: string, trace: Trace}} props */
function Verdict({ vhost, trace: { routed, mqtt, queues, queue_count } }) {
  if (!routed) return html`<${Notice} tone="warn" title="It would reach no queue">The message would be dropped, or returned if it is mandatory.<//>`;
  const places = [queue_count > 0 && format.plural(queue_count, "queue"), mqtt && "MQTT subscribers"].filter(Boolean);
  return html`<${Notice} tone="ok" title=${`It would reach ${places.join(" and ") || "only queues that you may not see"}`}>
    <${QueueLinks} vhost=${vhost} names=${queues} total=${queue_count} />
  <//>`;
}

/** @param {{vhost: string, exchange?: string}} props */
export function RouteTester({ vhost, exchange }) {
  const [query, setQuery] = useQuery();
  const headers = [...new URLSearchParams(query.headers)];
  const [from, setFrom] = useState(exchange ?? query.from ?? "");
  const [key, setKey] = useState(query.key ?? "");
  const [pairs, setPairs] = useState(headers);
  /** @param {AbortSignal} signal @returns {Promise<Trace | undefined>} */
  const load = async (signal) => {
    const body = { routing_key: query.key, headers: tableOf(headers) };
    return query.from ? request("POST", "exchange/trace", { query: { vhost, name: query.from }, body, signal }) : undefined;
  };
  const result = usePoll(load, [vhost, query.from, query.key, query.headers], { every: 0 });
  /** @param {Event} event */
  const onSubmit = (event) => {
    event.preventDefault();
    setQuery({ from, key, headers: String(new URLSearchParams(pairs)) });
    result.reload();
  };
  return html`<${Card} title="Where would this routing key go?" hint="The broker's own router answers. No message is published.">
      <form class="row fields route-tester" onSubmit=${onSubmit}>
        ${!exchange && html`<${NameField} label="Exchange" kind="exchange" vhost=${vhost} required value=${from} onChange=${setFrom} />`}
        <${Field} label="Routing key" value=${key} onChange=${setKey} />
        <${Field} label="Headers" type="pairs" value=${pairs} onChange=${setPairs} />
        <${Button} type="submit" kind="primary">Trace<//>
      </form>
      ${query.from && html`<div role="status"><${Loaded} result=${result}>${() => html`<${Verdict} vhost=${vhost} trace=${result.data} />`}<//></div>`}
    <//>
    <${Bindings} vhost=${vhost} exchange=${exchange} trace=${result.data} />`;
}

export const Routing = () => html`<${Section} title="Routing" needsVhost>${(/** @type {string} */ vhost) => html`<${RouteTester} vhost=${vhost} />`}<//>`;
