// The first screen: health, the present load and the last hour.
import { Button, Card, format, html, Loaded, Name, Notice, outage, Page, path, Stats, Table, useApi, useStore } from "../ui/index.js";
import { Charts, loadTiles } from "./charts.js";
import { FirstMessage } from "./first-message.js";
import { Health, withCode } from "./health.js";

/** @import { Column } from "../ui/index.js" */
/**
 * @typedef {object} Summary
 * @property {"ok" | "warning" | "critical"} health
 * @property {string} sentence
 * @property {import("./health.js").Problem[]} problems
 * @property {number} brokers
 * @property {number} topics
 * @property {number} partitions
 * @property {number | null} moves
 * @property {import("./charts.js").Load | null} load
 * @property {import("./first-message.js").Steps | null} first_message
 */

/** @type {Column<{name: string, bytes: number, bytes_in: number, bytes_out: number}>[]} */
const TOPICS = [
  { key: "name", label: "Topic", render: ({ name }) => html`<${Name} value=${name} href=${path`/topics/${name}`} />` },
  { key: "bytes_in", label: "In", num: true, render: (row) => format.byteRate(row.bytes_in) },
  { key: "bytes_out", label: "Out", num: true, wide: true, render: (row) => format.byteRate(row.bytes_out) },
  { key: "bytes", label: "Size", num: true, render: (row) => format.bytes(row.bytes) },
];

/** @type {Column<{name: string, seconds: number}>[]} */
const GROUPS = [
  { key: "name", label: "Group", render: ({ name }) => html`<${Name} value=${name} href=${path`/groups/${name}`} />` },
  { key: "offsets", label: "Lag", num: true },
  { key: "seconds", label: "Time behind", num: true, render: (row) => format.duration(row.seconds * 1000) },
];

function Top() {
  const { data } = useApi("overview/top");
  return data && html`<div class="overview-pair">
    <${Card} title="Busiest topics"><${Table} label="Busiest topics" columns=${TOPICS} rows=${data.topics} empty="No topics" /><//>
    <${Card} title="Groups furthest behind"><${Table} label="Groups furthest behind" columns=${GROUPS} rows=${data.groups} empty="No group is behind" /><//>
  </div>`;
}

function Bucket() {
  const { data } = useApi("overview/bucket", {}, { every: 10_000 });
  if (!data?.has_bucket) return null;
  const schedule = data.backup_interval_ms ? `taken every ${format.duration(data.backup_interval_ms)}` : "taken on request";
  const tiles = [
    { label: "Last recovery point", value: data.backup_age_ms == null ? "none" : `${format.duration(data.backup_age_ms)} ago`, hint: schedule },
    { label: "Tiered", value: format.bytes(data.remote_bytes), hint: "in the bucket" },
    { label: "Upload lag", value: format.bytes(data.upload_lag_bytes), hint: "in closed segments" },
  ];
  return html`<${Stats} items=${tiles} />`;
}

function SuggestedPlan() {
  const { data } = useApi("cluster/balancer", {}, { every: 30_000 });
  return data?.plan_id && data.mode === "suggest" && html`<${Notice} title="The balancer has a plan"
    actions=${html`<${Button} small href="/cluster/balancer">Review the plan<//>`}>${withCode(data.summary)}<//>`;
}

/** @param {Pick<Summary, "brokers" | "load" | "moves" | "topics">} props */
const Activity = ({ brokers, load, moves, topics }) => html`
  ${brokers > 1 && moves === 0 && html`<${SuggestedPlan} />`}
  ${Boolean(moves) && html`<${Notice} title=${`${format.plural(moves, "partition is", "partitions are")} moving`}
    actions=${html`<${Button} small href="/cluster/moves">Show progress<//>`} />`}
  ${load ? html`<${Stats} items=${loadTiles(load)} /><${Bucket} /><${Charts} />` : html`<${Notice}>The load and the charts need the Describe permission on the cluster.<//>`}
  ${topics > 0 && html`<${Top} />`}`;

function Overview() {
  /** @type {import("../ui/index.js").Result<Summary>} */
  const result = useApi("overview");
  const { data } = result;
  // An outage that another request has noticed suspends this poll before it can fail.
  const isStale = useStore(outage) !== null || Boolean(result.error);
  const size = data && [format.plural(data.brokers, "broker"), format.plural(data.topics, "topic"), format.plural(data.partitions, "partition")];
  return html`<${Page} title="Overview" subtitle=${size?.join(" · ")}>
    <${Loaded} result=${result}>
      ${(/** @type {Summary} */ summary) => html`
        <${Health} ...${summary} isStale=${isStale} />
        <${FirstMessage} steps=${summary.first_message} hasTopics=${summary.topics > 0} />
        <${Activity} ...${summary} />`}
    <//>
  <//>`;
}

export const routes = { "/": Overview };
