// The bytes of a message as text, JSON or hex.
import { useMemo, useState } from "../vendor/hooks.js";
import { Button, Copy, Segmented } from "./controls.js";
import { html } from "./core.js";
import * as format from "./format.js";
import { visible, visibleLines } from "./text.js";

/** Bytes or characters that are rendered at first. "Show more" quadruples it. */
const FIRST_LENGTH = 16_384;
const INDENT_MAX = 32;
const JSON_TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"?|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s{}[\],:"]+/g;

/** @param {string} text */
export const fromBase64 = (text) => Uint8Array.from(atob(text), (character) => character.charCodeAt(0));
/** @param {Uint8Array} bytes */
export const toBase64 = (bytes) => btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(""));
/** @param {Uint8Array} bytes */
const toHex = (bytes) => Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join(" ");

/** Null for binary data. @param {Uint8Array} bytes @param {boolean} isTruncated whether the last character may be incomplete */
function asText(bytes, isTruncated) {
  try {
    return bytes.some((byte) => byte < 9) ? null : new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes, { stream: isTruncated });
  } catch {
    return null;
  }
}

/** @param {string | null} text */
function isJson(text) {
  try {
    return text !== null && JSON.parse(text) instanceof Object;
  } catch {
    return false;
  }
}

/** The start of a payload on one line. @param {Uint8Array | null | undefined} bytes */
export function preview(bytes, max = 120) {
  if (!bytes?.length) return bytes ? "(empty)" : "null";
  const text = asText(bytes.subarray(0, max), bytes.length > max);
  const length = text === null ? Math.floor(max / 3) : max;
  return (text === null ? toHex(bytes.subarray(0, length)) : visible(text.replace(/\r?\n\s*/g, " "))) + (bytes.length > length ? "…" : "");
}

/** Works on the tokens, because parsing would round large numbers, and drop or reorder keys. @param {string} json */
function indented(json) {
  let depth = 0;
  const newline = () => `\n${"  ".repeat(Math.max(0, Math.min(depth, INDENT_MAX)))}`;
  return json.match(JSON_TOKEN)?.map((token, at, tokens) => {
    const [opens, closes] = [token === "{" || token === "[", token === "}" || token === "]"];
    depth += Number(opens) - Number(closes);
    if (opens || token === ",") return token + newline();
    if (closes) return newline() + token;
    if (token === ":") return ": ";
    const kind = tokens[at + 1] === ":" ? "key" : token[0] === '"' ? "string" : "literal";
    return html`<span class=${`json-${kind}`}>${visibleLines(token)}</span>`;
  });
}

/** @param {Uint8Array} bytes */
function hexDump(bytes) {
  const lines = Array.from({ length: Math.ceil(bytes.length / 16) }, (_, line) => {
    const part = bytes.subarray(line * 16, line * 16 + 16);
    return `${(line * 16).toString(16).padStart(8, "0")}  ${toHex(part).padEnd(47)}  ${String.fromCharCode(...part).replace(/[^ -~]/g, ".")}`;
  });
  return lines.join("\n");
}

/** @param {Uint8Array} bytes @param {string} name */
export function download(bytes, name) {
  const href = URL.createObjectURL(new Blob([bytes.slice()], { type: "application/octet-stream" }));
  Object.assign(document.createElement("a"), { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), 10_000);
}

/**
 * `size` is the full length, if `bytes` is only the start. `decoded` adds a view, such as Avro.
 * @param {{bytes: Uint8Array | null, label?: string, size?: number, decoded?: {label: string, json: string} | null}} props
 */
export function Payload({ bytes, label = "Payload", size, decoded }) {
  const [chosen, choose] = useState("");
  const [limit, setLimit] = useState(FIRST_LENGTH);
  const isTruncated = (size ?? 0) > (bytes?.length ?? 0);
  const text = useMemo(() => (bytes ? asText(bytes, isTruncated) : null), [bytes]);
  const hasJson = useMemo(() => isJson(text), [text]);
  if (!bytes?.length) return html`<div class="payload"><p><b>${label}</b> <i class="muted">${preview(bytes)}</i></p></div>`;

  const views = [decoded?.label, hasJson && "JSON", ...(text === null ? ["Hex", "Text"] : ["Text", "Hex"])].filter(Boolean);
  const view = views.includes(chosen) ? chosen : views[0];
  const source = decoded && view === decoded.label ? decoded.json : (text ?? new TextDecoder().decode(bytes));
  const isHex = view === "Hex";
  const content = isHex ? hexDump(bytes.subarray(0, limit)) : (view === "Text" ? visibleLines : indented)(source.slice(0, limit));
  return html`<div class="payload">
    <div class="spread">
      <p><b>${label}</b> <span class="muted small">${isTruncated && `first ${format.bytes(bytes.length)} of `}${format.bytes(size ?? bytes.length)}</span></p>
      <div class="row">
        <${Segmented} label=${`${label} format`} value=${view} options=${[...new Set(views)]} onChange=${choose} />
        <${Copy} text=${() => (isHex ? toHex(bytes) : source)} />
        ${!isTruncated && html`<${Button} small onClick=${() => download(bytes, `${label.toLowerCase()}.bin`)}>Download<//>`}
      </div>
    </div>
    <pre class=${isHex ? "hex" : undefined} tabindex="0">${content}</pre>
    ${(isHex ? bytes : source).length > limit && html`<${Button} small onClick=${() => setLimit(limit * 4)}>Show more<//>`}
  </div>`;
}
