// The partitions of a topic.
import { Badge, Button, Field, format, html, PagedTable, path, useQuery, withQuery } from "../ui/index.js";
import { AddPartitions } from "./actions.js";

/** @typedef {{partition: number, leader: number | null, replicas: number[], in_sync: number[], traffic: import("./index.js").Traffic | null}} Partition */

/** @param {Partition} partition */
const replicaBadges = ({ replicas, in_sync }) => html`<div class="row">
  ${replicas.map((id) => (in_sync.includes(id) ? html`<${Badge}>${id}<//>` : html`<${Badge} tone="warn">${id} out of sync<//>`))}
</div>`;

/** @param {Partition} partition */
const leaderLink = ({ leader }) =>
  leader === null ? html`<${Badge} tone="bad">No leader<//>` : html`<a class="nowrap" href=${`/cluster/brokers/${leader}`}>Broker ${leader}</a>`;

/** @param {import("./actions.js").Props} props */
export function Partitions({ topic }) {
  const [query, setQuery] = useQuery();
  const unhealthy = Boolean(query.unhealthy);
  /** @type {import("../ui/index.js").Column<Partition>[]} */
  const columns = [
    { key: "partition", label: "Partition", sort: true, render: ({ partition }) => html`<a href=${withQuery(path`/topics/${topic.name}`, { partition })}>${partition}</a>` },
    { key: "leader", label: "Leader", sort: true, render: leaderLink },
    { key: "replicas", label: "Replicas", render: replicaBadges },
    { key: "start", label: "First offset", num: true, wide: true },
    { key: "end", label: "Next offset", num: true, wide: true },
    { key: "bytes", label: "Size", num: true, render: (it) => format.bytes(it.traffic?.bytes) },
    { key: "bytes_in", label: "In", num: true, wide: true, render: (it) => format.byteRate(it.traffic?.bytes_in) },
    { key: "bytes_out", label: "Out", num: true, wide: true, render: (it) => format.byteRate(it.traffic?.bytes_out) },
  ];
  const toolbar = html`<${Field} type="checkbox" label="Only with problems" value=${unhealthy} onChange=${() => setQuery({ unhealthy: unhealthy ? null : 1, page: null })} />
    <div class="row topic-buttons">
      <${Button} href=${withQuery("/cluster/partitions", { topic: topic.name })}>Move replicas<//>
      <${AddPartitions} topic=${topic} />
    </div>`;
  return html`<${PagedTable} label="Partitions" url=${path`topics/${topic.name}/partitions`} query=${{ unhealthy: unhealthy || null }}
    columns=${columns} sort="partition" toolbar=${toolbar} empty="Every partition has a leader, and all replicas are in sync" />`;
}
