// The dialogs that write a message.
import { optionalNumber } from "../topics/values.js";
import { Action, AddRow, Button, Field, fromBase64, html, path, toBase64, useMemo } from "../ui/index.js";

/**
 * @import { Values } from "../ui/index.js"
 * @import { Message, Part } from "./message.js"
 * @typedef {{format: string, text: string}} Draft
 * @typedef {{name: string, value: Draft}} HeaderDraft
 */

const FORMATS = ["Text", "JSON", "Hex", "Base64", "Null"];
const NULL = { format: "Null", text: "" };
const EMPTY = { format: "Text", text: "" };
const EDITABLE_BYTES_MAX = 2 ** 20;
const EDITABLE_HEADERS_MAX = 100;

/** Bytes that an input would alter, such as a carriage return, are edited as Base64. @param {Part} part @returns {Draft} */
function draftOf(part, isMultiline = false) {
  if (!part) return NULL;
  const text = new TextDecoder("utf-8", { ignoreBOM: true }).decode(fromBase64(part.base64));
  return /[\p{Cc}\ufffd]/u.test(isMultiline ? text.replace(/[\n\t]/g, "") : text) ? { format: "Base64", text: part.base64 } : { format: "Text", text };
}

/** JSON is only checked, and sent as typed, so that large numbers stay exact. @param {string} label @param {Draft} draft */
function encode(label, { format, text }) {
  const compact = text.replace(/\s/g, "");
  try {
    if (format === "JSON") JSON.parse(text);
    if (format === "Base64") return { base64: btoa(atob(compact)) };
    if (format !== "Hex") return format === "Null" ? null : text;
    if (compact.length % 2 || /[^\da-f]/i.test(compact)) throw new Error("write two digits for each byte");
    return { base64: toBase64(Uint8Array.from(compact.match(/../g) ?? [], (pair) => parseInt(pair, 16))) };
  } catch (cause) {
    throw new Error(`The ${label} is not valid ${format}${format === "Base64" ? "" : `: ${/** @type {Error} */ (cause).message}`}.`, { cause });
  }
}

/** @param {{label: string, type?: string, draft: Draft, onChange: (draft: Draft) => void}} props */
function PartField({ label, type, draft: { format, text }, onChange }) {
  const isNull = format === "Null";
  return html`<div class="message-part">
    <${Field} label=${label} type=${type} class="mono" value=${isNull ? "" : text} placeholder=${isNull ? "null" : "(empty)"}
      onChange=${(/** @type {string} */ typed) => onChange({ format: isNull ? "Text" : format, text: typed })} />
    <${Field} label="Format" aria-label=${`${label} format`} type="select" options=${FORMATS} value=${format}
      onChange=${(/** @type {string} */ chosen) => onChange({ format: chosen, text })} />
  </div>`;
}

/** @param {Values} values @param {(changes: Values) => void} set */
function fields({ key, value, headers }, set) {
  /** @param {HeaderDraft} header @param {number} at */
  const row = (header, at) => {
    const edit = (/** @type {string} */ field) => (/** @type {unknown} */ next) => set({ headers: headers.with(at, { ...header, [field]: next }) });
    return html`<div class="message-header">
      <${Field} label=${`Header ${at + 1} name`} class="mono" value=${header.name} onChange=${edit("name")} />
      <${PartField} label=${`Header ${at + 1} value`} draft=${header.value} onChange=${edit("value")} />
      <${Button} aria-label=${`Remove header ${at + 1}`} onClick=${() => set({ headers: headers.toSpliced(at, 1) })}>Remove<//>
    </div>`;
  };
  return html`<${PartField} label="Key" draft=${key} onChange=${(/** @type {Draft} */ next) => set({ key: next })} />
    <${PartField} label="Value" type="textarea" draft=${value} onChange=${(/** @type {Draft} */ next) => set({ value: next })} />
    ${headers.map(row)}
    <${AddRow} onClick=${() => set({ headers: [...headers, { name: "", value: EMPTY }] })}>Add header<//>
    <${Field} name="partition" label="Partition" type="number" min="0" placeholder="Chosen by the key" />`;
}

/** @param {{topic: string, partition: number, offset: number}} reply */
const written = ({ topic, partition, offset }) => `Written to ${topic}, partition ${partition}, offset ${offset}`;
const TOMBSTONE = "A null value is a tombstone. In a compacted topic, it deletes the earlier messages with its key.";

/** @param {{topic: string, original?: Message}} props */
export function Produce({ topic, original }) {
  const isTooLarge = original && (original.truncated || original.size > EDITABLE_BYTES_MAX || original.header_count > EDITABLE_HEADERS_MAX);
  const initial = useMemo(() => {
    if (!original || isTooLarge) return { key: NULL, value: EMPTY, headers: [] };
    return { key: draftOf(original.key), value: draftOf(original.value, true), headers: original.headers.map((it) => ({ ...it, value: draftOf(it.value) })) };
  }, [original]);
  /** @param {Values} values */
  const request = ({ key, value, headers, partition }) => ({
    url: path`topics/${topic}/messages`,
    body: {
      partition: optionalNumber(partition),
      key: encode("key", key),
      value: encode("value", value),
      headers: headers.map((/** @type {HeaderDraft} */ it) => ({ name: it.name, value: encode("header", it.value) })),
    },
  });
  return html`<${Action} label=${original ? "Edit a copy" : "Produce"} title=${`Produce to ${topic}`} submit="Produce" wide kind=${original ? "" : "primary"}
    small=${Boolean(original)} disabled=${isTooLarge} initial=${initial} request=${request} done=${written}
    danger=${(/** @type {Values} */ { value }) => (value.format === "Null" ? TOMBSTONE : undefined)}>${fields}<//>`;
}

/** @param {{topic: string, message: Message}} props */
export function Resend({ topic, message: { partition, offset, transaction, value } }) {
  const url = path`topics/${topic}/messages/${partition}/${offset}/resend`;
  return html`<${Action} label="Resend" small kind="" disabled=${Boolean(transaction) && transaction !== "committed"} initial=${{ topic }} done=${written}
    danger=${value ? undefined : TOMBSTONE}
    request=${(/** @type {Values} */ values) => ({ url, body: { topic: values.topic.trim(), partition: optionalNumber(values.partition) } })}>
    ${(/** @type {Values} */ values) => html`<p>The copy has the same key, value and headers, byte for byte, and a new timestamp.</p>
      <div class="row fields">
        <${Field} name="topic" label="To topic" required />
        <${Field} name="partition" label="Partition" type="number" min="0" placeholder=${values.topic === topic ? `${partition}, as before` : "Chosen by the key"} />
      </div>`}
  <//>`;
}
