// The moves in progress.
import { Action, Empty, format, html, Notice, PagedTable, Stats } from "../ui/index.js";
import { MIB, showPlan, ThrottleField, throttleOf } from "./actions.js";
import { ClusterPage, Gauge, nameOf, PARTITION, ROUTE } from "./parts.js";

/** @typedef {{bytes: number, copied_bytes: number, bytes_per_s: number | null, seconds_left: number | null}} Progress */
/** @typedef {import("./parts.js").Move & {progress: Progress | null, waits_for: number | null}} Row */

/** @param {Pick<Progress, "bytes" | "copied_bytes">} progress */
export const copied = ({ bytes, copied_bytes }) =>
  html`<${Gauge} label="Copied" share=${bytes ? copied_bytes / bytes : 1} text=${`${format.bytes(copied_bytes)} of ${format.bytes(bytes)}`} />`;

/** @param {Progress} progress */
function timeLeft({ bytes, copied_bytes, bytes_per_s, seconds_left }) {
  if (copied_bytes >= bytes) return "Waiting for sync";
  if (seconds_left !== null) return format.duration(seconds_left * 1000);
  if (bytes_per_s === null) return "Measuring…";
  return bytes_per_s < 0 ? "Falling behind" : "Waiting";
}

/** @param {Partial<import("./parts.js").Key> & {label: string}} props */
const Cancel = ({ label, topic, partition }) => html`<${Action} small label=${label} submit="Stop moving" preview=${showPlan} done="Cancelled"
  danger="The new copies are deleted, and the old replicas stay." request=${() => ({ url: "cluster/moves/cancel", body: { topic, partition } })} />`;

/** @type {import("../ui/index.js").Column<Row>[]} */
const COLUMNS = [
  PARTITION,
  { ...ROUTE, wide: true },
  { key: "progress", label: "Copied", render: ({ progress }) => (progress ? copied(progress) : "No report from a leader") },
  { key: "left", label: "Time left", num: true, wide: true, render: ({ progress, waits_for }) => (waits_for === null ? progress && timeLeft(progress) : `Broker ${waits_for} is down`) },
  { key: "actions", label: "", render: (row) => html`<${Cancel} label="Cancel move" ...${row} />` },
];

/** @param {{moves: number, progress: Progress, throttle: number | null}} reply */
function summary({ moves, progress, throttle }) {
  const request = (/** @type {import("../ui/index.js").Values} */ values) => ({ method: "PUT", url: "cluster/moves/throttle", body: { throttle: throttleOf(values) } });
  const actions = html`
    ${moves > 0 && html`<${Action} small label="Limit speed" done="Limit changed" initial=${{ throttle: throttle ? String(throttle / MIB) : "" }} request=${request}><${ThrottleField} /><//>`}
    ${throttle !== null && html`<${Action} small label="Remove limit" done="Limit removed" request=${request}><p>Replicas are copied as fast as the disks and the network allow.</p><//>`}
    ${moves > 0 && html`<${Cancel} label="Cancel all" />`}`;
  const tiles = [
    { label: "Moving", value: format.plural(moves, "partition") },
    { label: "Copied", value: format.percent(progress.copied_bytes / progress.bytes), hint: `of ${format.bytes(progress.bytes)}` },
    { label: "Speed", value: format.byteRate(progress.bytes_per_s), hint: "beyond what producers add" },
    { label: "Time left", value: timeLeft(progress) },
  ];
  return html`${moves > 0 && html`<${Stats} items=${tiles} />`}
    ${(moves > 0 || throttle !== null) && html`<${Notice} tone=${moves ? "info" : "warn"} actions=${actions}>
      ${throttle !== null && `Copying is limited to ${format.byteRate(throttle)} for each broker. `}
      ${moves ? "Moves continue if you close this page." : "Nothing is moving, so remove the limit."}
    <//>`}`;
}

export const Moves = () => html`<${ClusterPage}>
  <${PagedTable} label="Moves" url="cluster/moves" every=${2000} columns=${COLUMNS} rowKey=${nameOf} above=${summary}
    empty=${html`<${Empty} title="No partition is moving">Small moves finish at once. Start one from <a href="/cluster/partitions">Partitions</a>, or apply the <a href="/cluster/balancer">balancer's plan</a>.<//>`} />
<//>`;
