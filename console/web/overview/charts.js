// The load of the cluster or of one broker, at present and during the last hour.
import { Chart, format, html, Loaded, useApi } from "../ui/index.js";

/** @typedef {Record<string, number>} Load */

/** @type {{title: string, hint?: string, format: (value: number) => string, lines: Record<string, string>}[]} */
const CHARTS = [
  { title: "Throughput", format: format.byteRate, lines: { bytes_in: "In", bytes_out: "Out" } },
  { title: "Messages in", format: format.rate, lines: { kafka_in: "Kafka", amqp_in: "AMQP", mqtt_in: "MQTT" } },
  { title: "Consumer lag", format: format.count, lines: { lag_offsets: "Offsets of all groups" } },
  { title: "Produce latency", hint: "in the broker", format: format.duration, lines: { produce_p50_ms: "Median", produce_p99_ms: "p99" } },
  { title: "Fsync time", hint: "write and sync", format: format.duration, lines: { fsync_p50_ms: "Median", fsync_p99_ms: "p99" } },
  { title: "Disk", format: format.bytes, lines: { log_bytes: "All replicas" } },
];
/** Lag belongs to groups, so a broker has this chart in its place. */
const CPU = { title: "CPU", format: format.percent, lines: { cpu: "Busiest core" } };

/** @param {Load} load */
export const loadTiles = (load) => [
  { label: "In", value: format.byteRate(load.bytes_in), hint: `${format.compact(load.kafka_in + load.amqp_in + load.mqtt_in)} messages/s` },
  { label: "Out", value: format.byteRate(load.bytes_out), hint: "to consumers" },
  { label: "Produce p99", value: format.duration(load.produce_p99_ms), hint: load.produce_p50_ms == null ? "no requests" : `median ${format.duration(load.produce_p50_ms)}` },
  { label: "CPU", value: format.percent(load.cpu), hint: "busiest core" },
  { label: "Stored", value: format.bytes(load.log_bytes), hint: `fullest disk: ${format.percent(1 - load.disk_used)} free` },
];

/** @param {{broker?: number}} props */
export function Charts({ broker }) {
  const charts = CHARTS.map((chart) => (broker !== undefined && chart.lines.lag_offsets ? CPU : chart));
  /** @param {Record<string, number[]>} history */
  const draw = (history) => html`<div class="grid">
    ${charts.map(({ lines, ...chart }) => html`<${Chart} ...${chart} times=${history.time.map((seconds) => seconds * 1000)}
      series=${Object.entries(lines).map(([key, label]) => ({ label, values: history[key] }))} />`)}
  </div>`;
  return html`<h2>The last hour</h2><${Loaded} result=${useApi("overview/history", { broker })}>${draw}<//>`;
}
