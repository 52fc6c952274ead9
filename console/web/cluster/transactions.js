// Open transactions.
import { Action, Badge, Empty, format, html, Name, Notice, PagedTable, path, visible } from "../ui/index.js";
import { brokerLink, ClusterPage } from "./parts.js";

/** @typedef {{id: string, state: string, open_ms: number, timeout_ms: number, coordinator: number, topics: string[], partitions: number}} Row */

/** @type {Record<string, string>} */
const STATES = { Ongoing: "Ongoing", PrepareCommit: "Committing", PrepareAbort: "Aborting" };

/** @param {Row} row */
const abort = ({ id, state }) => html`<${Action} small label="Abort" title=${`Abort the transaction of ${id}`} disabled=${state !== "Ongoing"} done="The transaction is aborted"
  danger="Its records and offsets are discarded. The producer is fenced, so a running application gets a fatal error and must create a new producer."
  request=${() => ({ url: "cluster/transactions/abort", body: { id } })} />`;

/** @type {import("../ui/index.js").Column<Row>[]} */
const COLUMNS = [
  { key: "id", label: "Transactional id", sort: true },
  { key: "state", label: "State", wide: true, render: ({ state }) => html`<${Badge} tone="info">${STATES[state]}<//>` },
  { key: "topics", label: "Topics", wide: true, render: ({ topics }) => topics.map((topic) => html`<div><${Name} value=${topic} href=${path`/topics/${topic}`} /></div>`) },
  { key: "coordinator", label: "Coordinator", wide: true, render: (row) => brokerLink(row.coordinator) },
  { key: "partitions", label: "Partitions", num: true, wide: true },
  { key: "open_ms", label: "Open for", num: true, sort: true, render: (row) => format.duration(row.open_ms) },
  { key: "timeout_ms", label: "Timeout", num: true, wide: true, render: (row) => format.duration(row.timeout_ms) },
  { key: "actions", label: "", render: abort },
];

/** @param {{gaps: string[]}} reply */
const warnings = ({ gaps }) => gaps.length > 0 && html`<${Notice} tone="warn" title="The list is incomplete">${gaps.map((gap) => html`<p>${visible(gap)}</p>`)}<//>`;

export const Transactions = () => html`<${ClusterPage}>
  <${PagedTable} label="Transactions" url="cluster/transactions" columns=${COLUMNS} sort="-open_ms" rowKey=${(/** @type {Row} */ { id }) => id} above=${warnings}
    empty=${html`<${Empty} title="No transaction is open">An open transaction holds back <code>read_committed</code> consumers. If one hangs, abort it here.<//>`} />
<//>`;
