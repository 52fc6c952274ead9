// The messages that a schedule topic has yet to deliver.
import { Action, Button, Empty, format, html, Loaded, Notice, path, Table, Time, useApi, useQuery } from "../ui/index.js";
import { Details, keyCell, placeOf, valueCell } from "./message.js";

/**
 * @import { Message, Place } from "./message.js"
 * @typedef {Place & {due: number | null, message: Message | null}} Item
 * @typedef {{items: Item[], next: Place | null, partitions: number, waiting: number, sending: number, unread: number, unavailable: string[]}} Page
 */

const NO_CONTENT = "The content is not available in this topic. The broker has a copy, and will deliver it.";

/** @param {{cancelled: number, sending: number}} reply */
const done = ({ cancelled, sending }) =>
  `${format.plural(cancelled, "message")} cancelled${sending ? `; ${format.count(sending)} already being delivered cannot be cancelled` : ""}`;

/** @param {string} url @returns {import("../ui/index.js").Column<Item>[]} */
const columns = (url) => [
  { key: "due", label: "Due", render: (it) => html`<${Time} ms=${it.due} relative />` },
  { key: "partition", label: "Partition", num: true, wide: true, render: (it) => it.partition },
  { key: "offset", label: "Offset", num: true, wide: true, render: (it) => it.offset },
  { key: "key", label: "Key", wide: true, render: (it) => it.message && keyCell(it.message) },
  { key: "value", label: "Value", render: (it) => (it.message ? valueCell(it.message) : html`<i class="message-value muted">${NO_CONTENT}</i>`) },
  {
    key: "cancel", label: "",
    render: ({ partition, offset }) => html`<${Action} label="Cancel" title="Cancel the delivery" submit="Do not deliver" small done=${done}
      danger=${`The message at offset ${offset} of partition ${partition} will never be delivered.`} request=${() => ({ url, body: { partition, offset } })} />`,
  },
];

/** @param {import("../topics/actions.js").Props} props */
export function Scheduled({ topic }) {
  const [{ partition, offset }, setQuery] = useQuery();
  const result = useApi(path`topics/${topic.name}/scheduled`, { partition, offset });
  const [url, first] = [path`topics/${topic.name}/scheduled/cancel`, Number(partition ?? 0)];
  const empty = html`<${Empty} title="No messages are waiting">To delay a message, produce it with the header <code>millrace-delay-ms</code>.<//>`;
  return html`<${Loaded} result=${result}>
    ${(/** @type {Page} */ { items, next, partitions, waiting, sending, unread, unavailable }) => html`
      <div class="spread">
        <p>
          <b>${format.count(waiting)} waiting</b>
          <span class="muted">, ${format.count(sending)} being delivered, ${format.count(unread)} not scheduled yet
            ${partitions < topic.partitions && (partitions > 1 ? ` (partitions ${first} to ${first + partitions - 1})` : ` (partition ${first})`)}</span>
        </p>
        <${Action} label="Cancel all" title="Cancel all deliveries" submit="Do not deliver" confirm=${topic.name} done=${done}
          danger="The waiting messages of all partitions will never be delivered." request=${() => ({ url, body: { all: true } })} />
      </div>
      ${unavailable.length > 0 && html`<${Notice} tone="warn" title=${`${format.plural(unavailable.length, "partition")} cannot be listed`}>${unavailable[0]}<//>`}
      <${Table} label="Scheduled messages" columns=${columns(url)} rows=${items} rowKey=${placeOf} empty=${next || partition ? "None on this page" : empty}
        expand=${(/** @type {Item} */ { message }) => (message ? html`<${Details} topic=${topic.name} message=${message} />` : NO_CONTENT)} />
      ${(next || partition) && html`<div class="row">
        <${Button} small disabled=${!partition} onClick=${() => setQuery({ partition: null, offset: null })}>First<//>
        <${Button} small disabled=${!next} onClick=${() => setQuery({ ...next })}>Next<//>
      </div>`}`}
  <//>`;
}
