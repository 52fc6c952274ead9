// The balancer: its mode, the load that it measures, and its plan with the reasons.
import { withCode } from "../overview/health.js";
import { Action, Badge, Button, Card, Field, format, html, Loaded, Notice, PagedTable, Stats, Table, useApi } from "../ui/index.js";
import { copied } from "./moves.js";
import { brokerLink, ClusterPage, Gauge, More, PARTITION, ROUTE, State } from "./parts.js";

/** @import { Column, Tone, Values } from "../ui/index.js" */
/**
 * @typedef {import("./parts.js").Move & {bytes: number, copied_bytes: number, goal: string, reason: string}} Step
 * @typedef {{id: number, state: string, traffic_bytes_per_s: number, planned_traffic_bytes_per_s: number, disk_bytes: number, planned_disk_bytes: number,
 *   throttle_bytes_per_s: number | null}} Load
 * @typedef {{mode: string, state: string, summary: string, notes: string[], plan_id: string | null, imbalance_percent: number, planned_imbalance_percent: number,
 *   brokers: Load[], planned_moves: number, planned_bytes: number, plan: Step[], moving: Step[], completed_moves: number, cancelled_moves: number}} Status
 */

/** @type {Record<string, string>} */
const MODES = { off: "does not measure or plan", suggest: "plans, and waits for you", auto: "applies its plans by itself" };
/** @type {Record<string, Tone>} */
const TONES = { balanced: "ok", waiting: "warn" };

/** @type {Column<Step>} */
const REASON = { key: "reason", label: "Reason", render: ({ goal, reason }) => html`<div class="move-reason"><${Badge}>${goal}<//> ${reason}</div>` };
/** @type {Column<Step>[]} */
const PLAN = [PARTITION, ROUTE, REASON, { key: "bytes", label: "To copy", num: true, wide: true, render: ({ bytes }) => (bytes ? format.bytes(bytes) : "Nothing") }];
/** @type {Column<Step>[]} */
const MOVING = [PARTITION, ROUTE, REASON, { key: "copied", label: "Copied", render: copied }];

/** @param {Status} status @returns {(Column<Load> | false)[]} */
function loadColumns({ brokers, planned_moves, moving }) {
  const top = Math.max(1, ...brokers.flatMap((it) => [it.traffic_bytes_per_s, it.planned_traffic_bytes_per_s]));
  const hasPlan = planned_moves > 0 || moving.length > 0;
  /** @param {number} rate @param {Tone} [tone] */
  const traffic = (rate, tone) => html`<${Gauge} label="Traffic" share=${rate / top} text=${format.byteRate(rate)} tone=${tone} />`;
  return [
    { key: "id", label: "Broker", sort: true, render: ({ id, state }) => html`${brokerLink(id)} ${state !== "active" && html`<${State} state=${state} />`}` },
    { key: "traffic_bytes_per_s", label: "Traffic", sort: true, render: (it) => traffic(it.traffic_bytes_per_s) },
    hasPlan && { key: "planned_traffic_bytes_per_s", label: "Planned traffic", render: (it) => traffic(it.planned_traffic_bytes_per_s, "ok") },
    { key: "disk_bytes", label: "Size", num: true, sort: true, wide: true, render: (it) => format.bytes(it.disk_bytes) },
    hasPlan && { key: "planned_disk_bytes", label: "Planned size", num: true, wide: true, render: (it) => format.bytes(it.planned_disk_bytes) },
    moving.length > 0 && { key: "throttle", label: "Throttle", num: true, wide: true, render: (it) => format.byteRate(it.throttle_bytes_per_s) },
  ];
}

/** The dialog keeps the plan that it opened with, so that a newer one is never applied unseen. @param {Status} status */
const Actions = ({ mode, plan_id, planned_moves, planned_bytes }) => html`
  <${Action} label="Change mode" initial=${{ mode }} done="The mode is changed" request=${(/** @type {Values} */ body) => ({ method: "PUT", url: "cluster/balancer/mode", body })}>
    <${Field} name="mode" label="Mode" type="select" options=${Object.entries(MODES).map(([name, text]) => [name, `${name}: ${text}`])}
      hint="Turning the balancer off also cancels its moves." />
  <//>
  <${Action} label="Apply plan" kind="primary" disabled=${!plan_id} done="The plan is being applied" initial=${{ plan_id, planned_moves, planned_bytes }}
    request=${(/** @type {Values} */ values) => ({ url: "cluster/balancer/apply", body: { plan_id: values.plan_id } })}>
    ${(/** @type {Values} */ values) => html`<p>
      The controller makes ${format.plural(values.planned_moves, "move")} and copies ${format.bytes(values.planned_bytes)}. It slows down when clients' latency rises, and continues if you close the page.
    </p>`}
  <//>`;

/** @param {Status} status */
const tiles = (status) => [
  { label: "Mode", value: status.mode, hint: MODES[status.mode] },
  status.brokers.length > 1 && { label: "Busiest broker", value: `+${format.percent(status.imbalance_percent / 100)}`, hint: "above the mean traffic" },
  status.planned_moves > 0 && { label: "After the plan", value: `+${format.percent(status.planned_imbalance_percent / 100)}`, hint: "above the mean traffic" },
  { label: "Completed moves", value: format.count(status.completed_moves), hint: `${format.count(status.cancelled_moves)} cancelled` },
];

/** @param {Status} status */
const content = (status) => html`
  <${Notice} tone=${TONES[status.state]} title=${withCode(status.summary)} />
  ${status.notes.map((note) => html`<${Notice} tone="warn">${withCode(note)}<//>`)}
  <${Stats} items=${tiles(status)} />
  ${status.brokers.length > 0 && html`<${Card} title="Load" hint="Traffic is what a broker receives and sends, for clients and for replication.">
    <${PagedTable} label="Load" prefix="load_" filter=${false} pageSize=${15} sort="id" columns=${loadColumns(status)} rows=${status.brokers} />
  <//>`}
  ${status.moving.length > 0 && html`<${Card} title="In progress" actions=${html`<${Button} small href="/cluster/moves">Show the time left<//>`}>
    <${Table} label="In progress" columns=${MOVING} rows=${status.moving} />
  <//>`}
  ${status.planned_moves > 0 && html`<${Card} title="Plan" hint=${`${format.plural(status.planned_moves, "move")}, ${format.bytes(status.planned_bytes)} to copy. The first broker of a partition is its leader.`}>
    <${PagedTable} label="Plan" filter=${false} pageSize=${20} columns=${PLAN} rows=${status.plan} empty="The plan moves topics that you may not see" />
    <${More} total=${status.planned_moves} shown=${status.plan.length} />
  <//>`}`;

export function Balancer() {
  const result = useApi("cluster/balancer");
  return html`<${ClusterPage} actions=${result.data && html`<${Actions} ...${result.data} />`}><${Loaded} result=${result}>${content}<//><//>`;
}
