// Client quotas.
import { Action, Empty, Field, format, html, PagedTable } from "../ui/index.js";
import { Section, strong } from "./common.js";

/** @import { Column, Values } from "../ui/index.js" */
/** @typedef {Record<string, string | null>} Entity null stands for a type's default */
/** @typedef {{entity: Entity, quotas: Record<string, number>}} Entry */

const url = "security/quotas";
/** @type {Record<string, string>} */
const TYPES = { user: "User", "client-id": "Client id", ip: "Address" };
const SCOPES = [["user", "A user"], ["client-id", "A client id"], ["user,client-id", "A user's client id"], ["ip", "An address"]];
/** @type {{key: string, label: string, unit: string, show: (value: number) => string}[]} */
const QUOTAS = [
  { key: "producer_byte_rate", label: "Produce", unit: "bytes per second", show: format.byteRate },
  { key: "consumer_byte_rate", label: "Consume", unit: "bytes per second", show: format.byteRate },
  { key: "request_percentage", label: "Request time", unit: "percent of one core", show: (value) => `${value}%` },
  { key: "controller_mutation_rate", label: "Partition changes", unit: "per second", show: format.rate },
  { key: "connection_creation_rate", label: "New connections", unit: "per second", show: format.rate },
];

/** @param {Entity} entity */
const quotasOf = (entity) => QUOTAS.filter(({ key }) => (key === "connection_creation_rate") === "ip" in entity);

/** @param {Entity} entity */
const entityName = (entity) =>
  Object.entries(TYPES).map(
    ([type, label]) => type in entity && html`<div>${entity[type] == null ? `Each ${label.toLowerCase()} (default)` : html`${label} ${strong(entity[type])}`}</div>`,
  );

/** @param {Entity} entity @param {Values} values */
const limitFields = (entity, values) =>
  quotasOf(entity).map(
    ({ key, label, unit, show }) => html`<${Field} key=${key} name=${key} label=${`${label} (${unit})`} type="number" min="0" step="any"
      placeholder="Not set" hint=${show === format.byteRate && values[key] && show(values[key])} />`,
  );

/** The request that gives an entry the limits in `values`. @param {Entry} entry @param {Values} values */
function change({ entity, quotas }, values) {
  const changed = quotasOf(entity).filter(({ key }) => String(values[key] ?? "") !== String(quotas[key] ?? ""));
  const pairs = changed.map(({ key }) => [key, values[key] ? Number(values[key]) : null]);
  return pairs.length ? { method: "PUT", url, body: { entity, quotas: Object.fromEntries(pairs) } } : null;
}

/** @param {Entry} entry */
const buttons = (entry) => html`<${Action} small label="Edit" title="Edit quotas" submit="Save" initial=${entry.quotas} done="Quotas saved"
    request=${(/** @type {Values} */ values) => change(entry, values)}>
    ${(/** @type {Values} */ values) => html`<div>${entityName(entry.entity)}</div>${limitFields(entry.entity, values)}`}
  <//>
  <${Action} small label="Remove" title="Remove quotas" done="Quotas removed" request=${() => change(entry, {})}
    danger="These clients become unlimited, unless another quota applies to them."><div>${entityName(entry.entity)}</div><//>`;

/** @param {Entry} entry */
const limits = ({ quotas }) =>
  QUOTAS.map(({ key, label, show }) => key in quotas && html`<div><span class="muted">${label}</span> <span class="nowrap">${show(quotas[key])}</span></div>`);

/** @type {Column<Entry>[]} */
const COLUMNS = [
  { key: "entity", label: "Applies to", render: ({ entity }) => entityName(entity) },
  { key: "quotas", label: "Limits per broker", render: limits },
  { key: "buttons", label: "", render: buttons },
];

function SetQuota() {
  /** @param {Values} values @returns {Entity} */
  const entityOf = (values) => Object.fromEntries(String(values.scope).split(",").map((type) => [type, values[type] || null]));
  /** @param {Values} values */
  const form = (values) => html`<${Field} name="scope" label="Applies to" type="select" options=${SCOPES} />
    ${Object.keys(entityOf(values)).map((type) => html`<${Field} key=${type} name=${type} label=${TYPES[type]} placeholder="Leave empty to set the default" />`)}
    ${limitFields(entityOf(values), values)}`;
  return html`<${Action} label="Set quota" kind="primary" initial=${{ scope: "user" }} done="Quota set"
    request=${(/** @type {Values} */ values) => change({ entity: entityOf(values), quotas: {} }, values)}>${form}<//>`;
}

export const Quotas = () => html`<${Section} actions=${html`<${SetQuota} />`}>
  <${PagedTable} label="Quotas" url=${url} columns=${COLUMNS} rowKey=${(/** @type {Entry} */ { entity }) => JSON.stringify(entity)}
    empty=${html`<${Empty} title="No quotas">A quota slows down a client that uses more than its share of a broker.<//>`} />
<//>`;
