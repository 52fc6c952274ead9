// One broker: its cores and disks, and taking it out of service.
import { Charts, loadTiles } from "../overview/charts.js";
import { Action, Badge, Button, Card, format, html, Loaded, Name, navigate, Notice, Page, Stats, Table, useApi, visible } from "../ui/index.js";
import { showPlan, ThrottleField, throttleOf } from "./actions.js";
import { badges } from "./brokers.js";
import { Gauge, Usage } from "./parts.js";

/** @import { Column, Values } from "../ui/index.js" */
/**
 * @typedef {{core: number, load: import("../overview/charts.js").Load, memory_bytes: number, memory_budget_bytes: number}} Core
 * @typedef {{path: string, total_bytes: number, available_bytes: number, full: boolean, failure: string | null, bytes_written: number, writes: number, fsync_p99_ms: number | null}} Disk
 * @typedef {import("./brokers.js").Broker & {cores: Core[], disks: Disk[], error: string | null, leaving: number, irreplaceable: number, hides_topics: boolean}} Details
 */

/** @type {Column<Core>[]} */
const CORES = [
  { key: "core", label: "Core" },
  { key: "cpu", label: "CPU", render: ({ load }) => html`<${Usage} label="CPU" share=${load.cpu} />` },
  {
    key: "memory", label: "Memory and read cache", wide: true,
    render: ({ memory_bytes: used, memory_budget_bytes: budget }) => html`<${Gauge} label="Memory" share=${used / budget} text=${`${format.bytes(used)} of ${format.bytes(budget)}`} />`,
  },
  { key: "in", label: "In", num: true, render: ({ load }) => format.byteRate(load.bytes_in) },
  { key: "out", label: "Out", num: true, wide: true, render: ({ load }) => format.byteRate(load.bytes_out) },
  { key: "logs", label: "Logs", num: true, wide: true },
  { key: "connections", label: "Connections", num: true, wide: true },
];

/** @param {Disk} disk */
const space = ({ failure, available_bytes: free, total_bytes: total }) =>
  failure ? html`<${Name} value=${failure} />` : html`<${Usage} label="Used space" share=${1 - free / total} text=${`${format.bytes(free)} free of ${format.bytes(total)}`} />`;

/** @type {Column<Disk>[]} */
const DISKS = [
  { key: "path", label: "Log directory", render: ({ path, full, failure }) => html`<${Name} value=${path} /> ${(failure || full) && html`<${Badge} tone="bad">${failure ? "Failed" : "Full"}<//>`}` },
  { key: "space", label: "Space", render: space },
  { key: "written", label: "Written", num: true, wide: true, render: (disk) => format.byteRate(disk.bytes_written) },
  { key: "writes", label: "Writes", num: true, wide: true, render: (disk) => format.rate(disk.writes) },
  { key: "fsync", label: "Fsync p99", num: true, wide: true, render: (disk) => format.duration(disk.fsync_p99_ms) },
  { key: "logs", label: "Logs", num: true, wide: true },
];

/** @param {Details} broker */
function Actions({ id, draining, replicas, state, irreplaceable }) {
  const url = `cluster/brokers/${id}`;
  const isRemovable = state === "fenced" && replicas === 0;
  const verb = isRemovable ? "Remove" : "Decommission";
  return html`<${Button} href=${`/cluster/partitions?broker=${id}`}>Show partitions<//>
    ${draining
      ? html`<${Action} key="undrain" label="Undrain" title=${`Undrain broker ${id}`} done="The broker is back in service" request=${() => ({ url: `${url}/undrain` })}>
          <p>The broker takes new replicas again, and gets back the partitions that prefer it. Moves in progress continue.</p>
        <//>`
      : html`<${Action} key="drain" label="Drain" title=${`Drain broker ${id}`} done="The broker is draining" request=${() => ({ url: `${url}/drain` })}>
          <p>For maintenance: the broker hands over its leaderships and gets no new replicas, but keeps its data. This continues if you close the page.</p>
          ${irreplaceable > 0 && html`<${Notice} tone="warn">It will keep leading ${format.plural(irreplaceable, "partition")} that no other broker can take over.<//>`}
        <//>`}
    <${Action} key=${verb} label=${verb} title=${`${verb} broker ${id}`} confirm=${`broker ${id}`} preview=${showRemoval}
      done=${isRemovable ? "Broker removed" : "Decommissioning started"}
      danger=${isRemovable ? "The broker is removed from the cluster." : "The broker deletes each replica once another broker has a full copy."}
      request=${(/** @type {Values} */ values) => ({ url: `${url}/decommission`, body: { throttle: throttleOf(values) } })}
      onDone=${(/** @type {{removed: boolean}} */ { removed }) => removed && navigate("/cluster")}>
      ${!isRemovable && html`<p>Drains the broker and moves all its replicas away. This continues if you close the page.</p><${ThrottleField} />`}
    <//>`;
}

/** @param {Parameters<typeof showPlan>[0] & {warning?: string}} plan */
const showRemoval = (plan) => html`
  ${plan.warning && html`<${Notice} tone="warn" title="The cluster would not survive a failure">${visible(plan.warning)}.<//>`}
  ${showPlan(plan)}`;

/** How far a drain has come. @param {Details} broker */
function DrainNotice({ leads, irreplaceable, leaving, replicas, state }) {
  if (leaving) return html`<${Notice} title=${`${format.plural(leaving, "replica")} left to move`} actions=${html`<${Button} small href="/cluster/moves">Show progress<//>`} />`;
  if (!replicas) return html`<${Notice} tone="ok" title="This broker holds no replicas">${state === "fenced" ? "You can remove it." : "Stop it, then remove it here."}<//>`;
  if (state !== "draining") return null;
  if (leads > irreplaceable) return html`<${Notice} title=${`${format.plural(leads - irreplaceable, "leadership")} left to hand over`} />`;
  if (!leads) return html`<${Notice} tone="ok" title="Drained">This broker leads no partition. You can stop it if the <a href="/">cluster is healthy</a>.<//>`;
  return html`<${Notice} tone="warn" title=${`This broker still leads ${format.plural(leads, "partition")}`}>No other broker can take over. Add replicas, or accept an outage while it is stopped.<//>`;
}

/** @param {Details} broker */
const details = (broker) => html`
  ${broker.error && html`<${Notice} tone="bad" title="No current statistics">${visible(broker.error)}<//>`}
  ${broker.hides_topics && html`<${Notice}>The counts of leaders and replicas leave out topics that you may not describe.<//>`}
  ${broker.draining && !broker.hides_topics && html`<${DrainNotice} ...${broker} />`}
  <${Stats} items=${[
    { label: "Leaders", value: format.count(broker.leads), hint: `of ${format.plural(broker.replicas, "replica")}` },
    ...(broker.load ? loadTiles(broker.load) : []),
  ]} />
  ${broker.load && html`
    <${Card} title="Cores"><${Table} label="Cores" columns=${CORES} rows=${broker.cores} /><//>
    <${Card} title="Disks"><${Table} label="Disks" columns=${DISKS} rows=${broker.disks} /><//>`}
  <${Charts} broker=${broker.id} />`;

/** @param {Details} broker */
const subtitle = ({ address, rack, version, uptime_s }) =>
  visible([address, rack && `rack ${rack}`, version && `Millrace ${version}`, uptime_s && `up ${format.duration(uptime_s * 1000)}`].filter(Boolean).join(" · "));

/** @param {{id: string}} props */
export function BrokerPage({ id }) {
  const result = useApi(`cluster/brokers/${Number(id)}`, {}, { every: 2000 });
  const { data } = result;
  return html`<${Page} title=${`Broker ${id}`} crumbs=${[["Cluster", "/cluster"]]} subtitle=${data && subtitle(data)} badges=${data && badges(data)}
    actions=${data && html`<${Actions} ...${data} />`}>
    <${Loaded} result=${result}>${details}<//>
  <//>`;
}
