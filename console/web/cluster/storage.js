// What takes the disk space of the brokers, and how to free it.
import { Action, Button, Card, format, html, Loaded, Name, Notice, Table, useApi, visible } from "../ui/index.js";
import { brokerLink, ClusterPage } from "./parts.js";

/**
 * @import { Column } from "../ui/index.js"
 * @typedef {{kind: string, name: string | null, others: boolean, size_bytes: number, remedy: string}} Row
 * @typedef {Row & {broker: number, removable: boolean}} FileRow
 * @typedef {{files: FileRow[], messages: Row[], gaps: string[]}} Usage
 */

/** @type {Column<Row>[]} */
const OWNER = [
  { key: "kind", label: "Kind", render: ({ kind }) => kind.replaceAll("_", " ").replace("mqtt", "MQTT") },
  { key: "name", label: "Name", render: ({ name, others }) => (name === null ? html`<span class="muted">${others ? "all others" : "–"}</span>` : html`<${Name} value=${name} />`) },
];

/** @type {Column<Row>} */
const SIZE = { key: "size_bytes", label: "Size", num: true, render: (row) => format.bytes(row.size_bytes) };

/** @param {FileRow} row */
const remove = ({ broker, name, removable, size_bytes }) => removable && html`<${Action} small label="Remove" title=${`Remove ${name}`} confirm=${name}
  danger=${`The directory is deleted from broker ${broker} with all its records (${format.bytes(size_bytes)}). This cannot be undone.`}
  done="Directory removed" request=${() => ({ method: "DELETE", url: "storage", body: { broker, name } })} />`;

/** @type {Column<FileRow>[]} */
const FILES = [{ key: "broker", label: "Broker", render: (row) => brokerLink(row.broker) }, ...OWNER, SIZE, { key: "remove", label: "", render: remove }];

/** @type {Column<Row>[]} */
const MESSAGES = [...OWNER, { key: "vhost", label: "Virtual host", wide: true }, { key: "messages", label: "Messages", num: true }, SIZE];

/** @param {Row} row */
const remedy = (row) => html`<p>${row.remedy.split("`").map((text, at) => (at % 2 ? html`<code>${text}</code>` : text))}</p>`;

export function Storage() {
  // Each request lists all directories of all brokers, so the page does not poll.
  const result = useApi("storage", {}, { every: 0 });
  return html`<${ClusterPage} actions=${html`<${Button} onClick=${result.reload}>Measure again<//>`}>
    <${Loaded} result=${result}>
      ${(/** @type {Usage} */ { files, messages, gaps }) => html`
        ${gaps.length > 0 && html`<${Notice} tone="warn" title="The lists are incomplete">${gaps.map((gap) => html`<p>${visible(gap)}</p>`)}<//>`}
        <${Card} title="Files" hint="Open a row to see how to free its space.">
          <${Table} label="Files" columns=${FILES} rows=${files} expand=${remedy} />
        <//>
        <${Card} title="Contents of the queue stores" hint="The size of one replica. A message with several owners counts for each.">
          <${Table} label="Contents of the queue stores" columns=${MESSAGES} rows=${messages} expand=${remedy} empty="The queue stores hold no messages" />
        <//>`}
    <//>
  <//>`;
}
