// Messages that stay where they are. A peek is audited and may read the disk, so it does not repeat by itself.
import {
  Badge, Button, Empty, Facts, format, fromBase64, html, Loaded, Name, Payload, preview, request, Segmented, Table, Time,
  useEffect, useMemo, usePoll, useQuery,
} from "../ui/index.js";
import { Redrive } from "./actions.js";
import { DEFAULT_EXCHANGE, factsOf } from "./common.js";

/** @import { Column } from "../ui/index.js" */
/**
 * @typedef {{payload: string, payload_bytes: number, properties: {headers?: Record<string, unknown>}}} Stored
 * @typedef {Stored & {exchange: string, routing_key: string, redelivered: boolean, due_in_ms: number, due: number}} Message
 */

const COUNTS = [20, 100, 500];
/** Enough base64 for one line. */
const PREVIEW_LENGTH = 200;

/** @param {{message: Stored, facts?: Record<string, unknown>}} props */
export function MessageDetails({ message: { payload, payload_bytes, properties: { headers = {}, ...properties } }, facts }) {
  return html`<${Payload} bytes=${useMemo(() => fromBase64(payload), [payload])} size=${payload_bytes} />
    <div class="grid">
      <div class="payload"><b>Properties</b><${Facts} items=${factsOf({ ...facts, ...properties })} /></div>
      ${Object.keys(headers).length > 0 && html`<div class="payload"><b>Headers</b><${Facts} items=${factsOf(headers)} /></div>`}
    </div>`;
}

/** @param {Message} message */
function death({ properties: { headers } }) {
  const [queue, reason] = [headers?.["x-last-death-queue"], headers?.["x-last-death-reason"]];
  return queue ? html`<${Badge} tone="warn"><${Name} value=${reason} /><//> in <${Name} value=${queue} />` : null;
}

/** @type {Column<Message>} */
const DUE = { key: "due", label: "Due", render: ({ due }) => html`<${Time} ms=${due} relative />` };
const DEATH = { key: "death", label: "Died", render: death };
/** @type {Column<Message>[]} */
const COLUMNS = [
  { key: "routing_key", label: "Routing key", wide: true },
  { key: "payload", label: "Payload", render: ({ payload }) => html`<bdi class="mono clip">${preview(fromBase64(payload.slice(0, PREVIEW_LENGTH)))}</bdi>` },
  { key: "size", label: "Size", num: true, wide: true, render: (row) => format.bytes(row.payload_bytes) },
];

/** @param {Message} message */
const expand = (message) => html`<${MessageDetails} message=${message}
  facts=${{ exchange: message.exchange || DEFAULT_EXCHANGE, routing_key: message.routing_key, redelivered: message.redelivered }} />`;

/** `total` is how many there are now. @param {import("./common.js").Named & {kind: string, delayed?: boolean, total?: number}} props */
export function Peek({ kind, vhost, name, delayed, total }) {
  const [query, setQuery] = useQuery();
  const count = Number(query.count) || COUNTS[0];
  /** @param {AbortSignal} signal @returns {Promise<Message[]>} */
  const load = async (signal) => {
    const { items } = await request("POST", `${kind}/peek`, { query: { vhost, name, delayed, count }, signal });
    return items.map((/** @type {Message} */ message) => ({ ...message, due: Date.now() + message.due_in_ms }));
  };
  const result = usePoll(load, [vhost, name, delayed, count], { every: 0 });
  // The first message appears by itself, but later ones do not replace what the user is reading.
  useEffect(() => void (total && result.data?.length === 0 && result.reload()), [Boolean(total)]);
  const hasDeadLetters = result.data?.some(death);
  const empty = total
    ? html`<${Empty} title=${`${format.plural(total, "message")} waiting`}>The last peek found none of them. Peek again.<//>`
    : html`<${Empty} title=${delayed ? "No scheduled messages" : "No messages are ready"}>
        ${delayed ? "Messages with a delay wait here until they are due." : "Messages that are with a consumer are not shown."}
      <//>`;
  return html`<div class="spread">
      <p class="muted">The next messages, in the order ${delayed ? "in which they are due" : "of delivery"}. Peeking does not change the ${kind}.</p>
      <div class="row">
        <${Segmented} label="Messages to show" value=${count} options=${COUNTS} onChange=${(/** @type {number} */ chosen) => setQuery({ count: chosen })} />
        <${Button} small onClick=${result.reload}>Peek again<//>
        ${hasDeadLetters && !delayed && html`<${Redrive} vhost=${vhost} name=${name} small />`}
      </div>
    </div>
    <${Loaded} result=${result}>
      ${(/** @type {Message[]} */ rows) =>
        html`<${Table} label="Messages" rows=${rows} columns=${[delayed && DUE, hasDeadLetters && DEATH, ...COLUMNS]} expand=${expand} empty=${empty} />`}
    <//>`;
}
