// The audit logs of all nodes as one list.
import { Badge, Button, Empty, Facts, Field, html, Loaded, Name, Notice, Search, Table, Time, useApi, useQuery, withQuery } from "../ui/index.js";
import { missingNodes, Section } from "./common.js";
import { denial } from "./explain.js";

/**
 * @typedef {{id: string, node: number, time: string | null, event: string | null, principal: string | null, address: string | null,
 *   details: Record<string, unknown>, explain: import("./common.js").Access | null}} Entry
 */

const USUAL = "changes,denied";
const EVENTS = [[USUAL, "Changes and denials"], ["changes", "Changes"], ["denied", "Denials"], ["login_failed", "Failed logins"], [`${USUAL},login,login_failed`, "All"]];
const TONES = new Map([["denied", "bad"], ["login_failed", "bad"], ["lines_dropped", "warn"], ["login", ""]]);
const SUMMARY_LENGTH = 90;

/** @param {Record<string, unknown>} details */
const fields = (details) =>
  Object.entries(details)
    .filter(([key, value]) => value != null && !(key === "left_out" && !value))
    .map(([key, value]) => [key.replaceAll("_", " "), typeof value === "string" ? value : JSON.stringify(value)]);

/** @param {Entry} entry */
function summary({ event, details, explain }) {
  const brief = (/** @type {string} */ text) => (text.length > SUMMARY_LENGTH ? `${text.slice(0, SUMMARY_LENGTH)}…` : text);
  const subjectFirst = { topic: null, group: null, user: null, ...details };
  const pairs = fields(subjectFirst).filter(([, text]) => text !== "{}").map(([key, text], at) => html`<span class="muted">${at > 0 && " · "}${key}</span> <${Name} value=${brief(text)} />`);
  return html`<${Badge} tone=${TONES.get(String(event)) ?? "info"}>${String(event).replaceAll("_", " ")}<//> ${explain ? denial(explain) : html`<span>${pairs}</span>`}`;
}

/** @type {import("../ui/index.js").Column<Entry>[]} */
const COLUMNS = [
  { key: "time", label: "Time", wide: true, render: ({ time }) => html`<${Time} ms=${time && Date.parse(time)} />` },
  { key: "principal", label: "User", render: ({ principal }) => html`<${Name} value=${principal?.replace(/^User:/, "")} />` },
  { key: "event", label: "Event", render: summary },
  { key: "node", label: "Node", num: true, wide: true },
];

/** @param {Entry} entry */
const expand = ({ time, address, node, details }) =>
  html`<${Facts} items=${fields({ time, address, node, ...details }).map(([key, text]) => [key, html`<${Name} value=${text} />`])} />`;

export function Audit() {
  const [query, setQuery] = useQuery();
  const { q = "", user = "", event = USUAL, before } = query;
  // Each load reads files, and rows should not move while they are being read.
  const result = useApi("security/audit", { ...query, event }, { every: 0, keep: true });
  const setter = (/** @type {string} */ key) => (/** @type {string} */ value) => setQuery({ [key]: value, before: null });
  /** @param {{items: Entry[], next: string | null, nodes: number[], disabled: number[]} & Parameters<typeof missingNodes>[0]} page */
  const show = ({ items, next, nodes, disabled, unavailable }) => {
    const cure = html`Set <code>millrace.audit.log</code> to a file, and restart the node.`;
    if (!nodes.length && !unavailable.length) return html`<${Empty} title="The audit log is turned off">It records logins, denials and changes. ${cure}<//>`;
    return html`<div class="row fields toolbar">
        <${Search} label="Search events" value=${q} onChange=${setter("q")} />
        <${Search} label="Exact user name" value=${user} onChange=${setter("user")} />
        <${Field} label="Events" type="select" options=${EVENTS} value=${event} onChange=${setter("event")} />
        <${Button} onClick=${before ? () => setQuery({ before: null }) : result.reload}>Show newest<//>
      </div>
      ${missingNodes({ unavailable })}
      ${disabled.length > 0 && html`<${Notice} tone="warn" title=${`Nodes without an audit log: ${disabled.join(", ")}`}>${cure}<//>`}
      <${Table} label="Audit log" columns=${COLUMNS} rows=${items} rowKey=${(/** @type {Entry} */ { id }) => id} expand=${expand}
        empty=${next ? "No match in this part of the log" : "No matching events"} />
      ${next && html`<div class="row"><${Button} href=${withQuery("/security/audit", { ...query, before: next })}>Older events<//></div>`}`;
  };
  return html`<${Section}><${Loaded} result=${result}>${show}<//><//>`;
}
