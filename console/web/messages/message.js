// One message, as the cells of a row and in full.
import {
  Badge, Copy, format, fromBase64, html, Loaded, Notice, PagedTable, path, PATH_PREFIX, Payload, preview, Table, Time, useApi, useMemo, useSession,
  visible, withQuery,
} from "../ui/index.js";
import { Produce, Resend } from "./produce.js";

/**
 * @import { Column } from "../ui/index.js"
 * @typedef {{size: number, base64: string, schema?: {id: number, format: string | null, json: string | null, error: string | null}} | null} Part
 * @typedef {{name: string, value: Part}} Header
 * @typedef {{partition: number, offset: number | string}} Place
 * @typedef {Place & {timestamp: number, size: number, compression: string, transaction: string | null, key: Part, value: Part,
 *   headers: Header[], header_count: number, truncated: boolean, error: string | null}} Message
 */

const LINE_BYTES = 1024;
/** Characters that are kept before a match that would be out of view. */
const CONTEXT = 24;
const UNPAGED_HEADERS_MAX = 50;

/** @param {Place} place */
export const placeOf = ({ partition, offset }) => `${partition}/${offset}`;

/** @param {string} text @param {string} search */
function marked(text, search) {
  const at = search ? text.search(new RegExp(search.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&"), "i")) : -1;
  if (at < 0) return text;
  const before = at > 2 * CONTEXT ? `…${text.slice(at - CONTEXT, at)}` : text.slice(0, at);
  return html`${before}<mark>${text.slice(at, at + search.length)}</mark>${text.slice(at + search.length)}`;
}

/** @param {{part: Part, search?: string}} props */
function Line({ part, search = "" }) {
  // Four characters of Base64 hold three bytes, so this prefix is valid and long enough.
  const text = useMemo(() => part && visible(part.schema?.json ?? preview(fromBase64(part.base64.slice(0, 2 * LINE_BYTES)), LINE_BYTES)), [part]);
  return part?.size && text ? html`<bdi class="mono">${marked(text, search)}</bdi>` : html`<i class="muted">${part ? "(empty)" : "null"}</i>`;
}

/** @param {Message} message @param {string} [search] */
export const keyCell = ({ key, error }, search) => !error && html`<span class="message-key"><${Line} part=${key} search=${search} /></span>`;

/** On a phone, this cell also stands in for the hidden columns. @param {Message} message @param {string} [search] */
export function valueCell({ partition, offset, timestamp, key, value, transaction, error }, search) {
  const schema = value?.schema;
  return html`<span class="message-place muted small">
      ${key && html`<${Line} part=${key} search=${search} /> · `}${partition}:${offset} · <${Time} ms=${timestamp} />
    </span>
    <span class="message-value">
      ${transaction === "aborted" && html`<${Badge} tone="bad">Aborted<//>`}${transaction === "undecided" && html`<${Badge} tone="warn">Undecided<//>`}
      ${schema && html`<${Badge} tone=${schema.error ? "warn" : "info"}>${schema.error ? "Not decoded" : schema.format}<//>`}
      ${error ? html`<i class="muted">Not shown: ${error}</i>` : value ? html`<${Line} part=${value} search=${search} />` : html`<i class="muted">null (tombstone)</i>`}
    </span>`;
}

/** @param {string} [search] @returns {Column<Message>[]} */
export const messageColumns = (search) => [
  { key: "timestamp", label: "Time", wide: true, render: (it) => html`<${Time} ms=${it.timestamp} />` },
  { key: "partition", label: "Partition", num: true, wide: true, render: (it) => it.partition },
  { key: "offset", label: "Offset", num: true, wide: true, render: (it) => it.offset },
  { key: "key", label: "Key", wide: true, render: (it) => keyCell(it, search) },
  { key: "value", label: "Value", render: (it) => valueCell(it, search) },
  { key: "size", label: "Size", num: true, wide: true, render: (it) => format.bytes(it.error ? it.size : it.value?.size) },
];

/** @param {{label: string, part: Part}} props */
function PartView({ label, part }) {
  const [bytes, schema] = [useMemo(() => part && fromBase64(part.base64), [part]), part?.schema];
  return html`<${Payload} label=${label} bytes=${bytes} decoded=${schema?.json && { label: schema.format, json: schema.json }} />
    ${schema?.error && html`<${Notice} tone="warn" title=${`Cannot decode this with schema ${schema.id}`}>${visible(schema.error)}<//>`}`;
}

/** @type {Column<Header>[]} */
const HEADER_COLUMNS = [
  { key: "name", label: "Header" },
  { key: "text", label: "Value", render: (it) => html`<span class="message-value"><${Line} part=${it.value} /></span>` },
];

/** A value from a registry's serializer starts with a zero byte and a 32-bit schema id. @param {{part: Part}} props */
function RegistryHint({ part }) {
  const start = fromBase64(part?.base64.slice(0, 8) ?? "");
  const id = start.length === 6 && start[0] === 0 && start[1] === 0 ? new DataView(start.buffer).getUint32(1) : 0;
  return !useSession().schema_registry && id > 0 && html`<p class="muted small">
    This may be Avro or Protobuf with schema ${id}. To decode it, set <code>millrace.console.schema.registry.url</code> on the broker.
  </p>`;
}

/** @param {{topic: string, message: Message}} props */
function Whole({ topic, message }) {
  const { partition, offset, timestamp, compression, transaction, key, value, headers, header_count } = message;
  const link = location.origin + PATH_PREFIX +
    withQuery(path`/topics/${topic}`, { partition, from: offset, uncommitted: (transaction && transaction !== "committed") || null });
  const facts = [
    `Partition ${partition}, offset ${offset}`,
    new Date(Number(timestamp)).toJSON() ?? timestamp,
    compression !== "none" && `${compression} compression`,
    transaction && `${transaction} transaction`,
    value?.schema?.json && `schema ${value.schema.id}`,
    header_count > headers.length && `${format.count(headers.length)} of ${format.plural(header_count, "header")}`,
  ];
  return html`<div class="spread">
      <span class="muted small">${facts.filter(Boolean).join(" · ")}</span>
      <div class="row"><${Copy} label="Copy link" text=${link} /><${Produce} topic=${topic} original=${message} /><${Resend} topic=${topic} message=${message} /></div>
    </div>
    <div class="message-parts">
      <div class="stack"><${PartView} label="Value" part=${value} /><${RegistryHint} part=${value} /></div>
      <div class="stack">
        <${PartView} label="Key" part=${key} />
        ${headers.length > 0 && html`<${headers.length > UNPAGED_HEADERS_MAX ? PagedTable : Table} label="Headers" prefix="header-" columns=${HEADER_COLUMNS} rows=${headers}
          expand=${(/** @type {Header} */ it) => html`<${PartView} label="Header" part=${it.value} />`} />`}
      </div>
    </div>`;
}

/** A list has only the start of a large message. @param {{topic: string, message: Message}} props */
export function Details({ topic, message }) {
  const result = useApi(message.truncated ? path`topics/${topic}/messages/` + placeOf(message) : null, {}, { every: 0 });
  const whole = (/** @type {Message} */ it) => html`<${Whole} topic=${topic} message=${it} />`;
  if (message.error) return html`<${Notice} tone="warn">The console cannot show this message: ${message.error}. Read it with <code>millrace topic consume</code>.<//>`;
  return message.truncated ? html`<${Loaded} result=${result}>${whole}<//>` : whole(message);
}
