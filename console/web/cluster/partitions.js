// The list of partitions, from which one is moved or given another leader.
import { Button, Empty, format, html, PagedTable, Segmented, useQuery, visible } from "../ui/index.js";
import { Elect, ForceElection, Reassign, Spread } from "./actions.js";
import { brokerLink, ClusterPage, Legend, nameOf, PARTITION, ROLES } from "./parts.js";

/** @typedef {import("./parts.js").Key & {leader: number | null, replicas: import("./parts.js").Replica[], moving: boolean, bytes: number, bytes_in: number, bytes_out: number}} Row */

const FILTERS = [["", "All"], ["under_replicated", "Under-replicated"], ["no_leader", "No leader"], ["not_preferred", "Leader not preferred"], ["single_copy", "Single copy"]];

/** @param {Row} row */
const chips = ({ replicas }) => html`<span class="replica-chips">
  ${replicas.map(({ broker, role }) => html`<span class="replica" data-role=${role} role="img" title=${`Broker ${broker}: ${ROLES[role]}`}>${broker}</span>`)}
</span>`;

/** @param {Row} row */
function buttons({ topic, partition, leader, replicas, moving }) {
  const key = { topic, partition };
  if (leader === null) return html`<${ForceElection} ...${key} />`;
  if (moving) return html`<${Button} small href="/cluster/moves">Moving…<//>`;
  return html`${replicas[0].role === "follower" && html`<${Elect} ...${key} />`} <${Reassign} ...${key} replicas=${replicas.map(({ broker }) => broker)} />`;
}

/** @type {import("../ui/index.js").Column<Row>[]} */
const COLUMNS = [
  PARTITION,
  { key: "leader", label: "Leader", wide: true, render: ({ leader }) => (leader === null ? "None" : brokerLink(leader)) },
  { key: "replicas", label: "Replicas", render: chips },
  { key: "bytes", label: "Size", num: true, wide: true, render: (row) => format.bytes(row.bytes) },
  { key: "bytes_in", label: "In", num: true, wide: true, render: (row) => format.byteRate(row.bytes_in) },
  { key: "bytes_out", label: "Out", num: true, wide: true, render: (row) => format.byteRate(row.bytes_out) },
  { key: "actions", label: "", render: buttons },
];

export function Partitions() {
  const [{ topic, broker, show = "" }, setQuery] = useQuery();
  const toolbar = html`<${Segmented} label="Show" value=${show} options=${FILTERS} onChange=${(/** @type {string} */ next) => setQuery({ show: next, page: null })} />
    ${Object.entries({ topic, broker }).map(([key, value]) => value && html`
      <${Button} title="Remove this filter" onClick=${() => setQuery({ [key]: null, page: null })}><span class="clip filter-value">Only ${key} ${visible(value)}</span> ✕<//>`)}`;
  const empty = topic || broker || show ? "No partition matches" : html`<${Empty} title="No partitions yet">They appear when you create a <a href="/topics">topic</a>.<//>`;
  return html`<${ClusterPage} actions=${html`<${Elect} topic=${topic} /><${Spread} topic=${topic} />`}>
    <${PagedTable} label="Partitions" url="cluster/partitions" query=${{ topic, broker, show }} columns=${COLUMNS} rowKey=${nameOf} toolbar=${toolbar} empty=${empty} />
    <${Legend} />
  <//>`;
}
