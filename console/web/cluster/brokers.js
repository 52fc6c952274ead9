// The list of brokers, and the metadata quorum.
import { Badge, Card, format, html, Loaded, Name, Notice, PagedTable, Table, useApi } from "../ui/index.js";
import { brokerLink, ClusterPage, State, Usage } from "./parts.js";

/** @import { Column } from "../ui/index.js" */
/**
 * @typedef {{id: number, address: string, rack: string | null, state: string, draining: boolean, controller: boolean, leads: number, replicas: number,
 *   in_sync: number, version: string | null, uptime_s: number | null, load: import("../overview/charts.js").Load | null, core_cpu: number[]}} Broker
 * @typedef {{node: number, role: "leader" | "voter" | "observer", responds: boolean | null}} Member
 */

/** @param {Broker} broker */
export const badges = ({ state, controller }) => html`<${State} state=${state} /> ${controller && html`<${Badge} tone="info">Controller<//>`}`;

/** @param {Broker} broker */
const cores = ({ core_cpu, load }) => html`<div class="cores">
  <span role="img" aria-label=${`CPU of each core: ${core_cpu.map((share) => format.percent(share)).join(", ")}`}>
    ${core_cpu.map((share, core) => html`<span title=${`Core ${core}: ${format.percent(share)}`}><span style=${{ height: `${share * 100}%` }} /></span>`)}
  </span>
  <small>${format.percent(load?.cpu)}</small>
</div>`;

/** @type {Column<Broker>[]} */
const BROKERS = [
  { key: "id", label: "Broker", sort: true, render: ({ id, address, rack }) => html`${brokerLink(id)}<div class="muted small"><${Name} value=${rack ? `${address} · ${rack}` : address} /></div>` },
  { key: "state", label: "State", render: badges },
  { key: "leads", label: "Leaders", num: true, sort: true },
  {
    key: "replicas", label: "Replicas", num: true, sort: true, wide: true,
    render: ({ replicas, in_sync }) => html`${format.count(replicas)}${in_sync < replicas && html`<div class="muted small">${format.count(in_sync)} in sync</div>`}`,
  },
  { key: "bytes_in", label: "In", num: true, sort: true, wide: true, render: ({ load }) => format.byteRate(load?.bytes_in) },
  { key: "bytes_out", label: "Out", num: true, sort: true, wide: true, render: ({ load }) => format.byteRate(load?.bytes_out) },
  { key: "cpu", label: "Cores", sort: true, wide: true, render: (broker) => (broker.load ? cores(broker) : "–") },
  { key: "disk_used", label: "Fullest disk", sort: true, wide: true, render: ({ load }) => (load ? html`<${Usage} label="Fullest disk" share=${load.disk_used} text=${`${format.percent(1 - load.disk_used)} free`} />` : "–") },
];

/** @type {Column<Member>[]} */
const MEMBERS = [
  { key: "node", label: "Node", render: ({ node }) => `Node ${node}` },
  { key: "role", label: "Role", render: ({ role }) => ({ leader: "Active controller", voter: "Voter", observer: "Observer" })[role] },
  { key: "responds", label: "State", render: ({ responds }) => (responds === null ? "–" : html`<${State} state=${responds ? "serves" : "unresponsive"} />`) },
  { key: "log_end", label: "Log end", num: true, wide: true },
  { key: "lag", label: "Lag", num: true },
];

/** @param {{leader: number | null, epoch: number, members: Member[]}} quorum */
function quorumCard({ leader, epoch, members }) {
  const voters = members.filter(({ role }) => role !== "observer").length;
  const majority = `${Math.floor(voters / 2) + 1} of ${format.plural(voters, "voter")}`;
  return html`<${Card} title="Metadata quorum" hint=${`Epoch ${epoch}. Changes to leaders, topics and settings need ${majority}.`}>
    ${leader === null && html`<${Notice} tone="bad" title="No active controller">Start the missing voters. Until then, the figures above may be out of date.<//>`}
    <${Table} label="Quorum" columns=${MEMBERS} rows=${members} />
  <//>`;
}

export function Brokers() {
  const quorum = useApi("cluster/quorum");
  return html`<${ClusterPage}>
    <${PagedTable} label="Brokers" url="cluster/brokers" columns=${BROKERS} sort="id" rowKey=${(/** @type {Broker} */ { id }) => id} />
    ${quorum.error?.status !== 403 && html`<${Loaded} result=${quorum}>${quorumCard}<//>`}
  <//>`;
}
