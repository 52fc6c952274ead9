// Resets a group's offsets. The request carries the previewed offsets, not the position that led to them.
import { Action, Button, Field, format, html, Loaded, Notice, Pager, request, Table, TYPING_PAUSE_MS, useLayoutEffect, usePoll, useState } from "../ui/index.js";

/** @import { Column, Values } from "../ui/index.js" */
/** @import { Offset, Summary } from "./common.js" */
/** @typedef {{topic: string, partition: number, before: Offset, after: number | string}} Move */
/** @typedef {{offsets: Move[], has_members: boolean}} Plan */

const PAGE_SIZE = 8;
const TARGETS = [["earliest", "The earliest offset"], ["latest", "The latest offset"], ["time", "A point in time"], ["offset", "An offset"]];

/** @param {Move} move */
const distance = ({ before, after }) => BigInt(after) - BigInt(before ?? after);

/** @param {Move[]} moves */
function effect(moves) {
  const total = (/** @type {bigint} */ sign) => moves.map((move) => distance(move) * sign).reduce((sum, step) => (step > 0 ? sum + step : sum), 0n);
  const [back, ahead] = [total(-1n), total(1n)];
  const parts = [back && `replays ${format.count(back)}`, ahead && `skips ${format.count(ahead)}`, moves.some((move) => move.before == null) && "new position"];
  return parts.filter(Boolean).join(", ") || "no change";
}

/** @type {Column<Move>[]} */
const COLUMNS = [
  { key: "topic", label: "Topic" },
  { key: "partition", label: "Partition", num: true },
  { key: "before", label: "Now", num: true },
  { key: "after", label: "New", num: true },
  { key: "effect", label: "Effect", wide: true, render: (move) => effect([move]) },
];

/** @param {{query: Record<string, string>, onPlan: (plan?: Plan) => void}} props */
function Preview({ query, onPlan }) {
  const [page, setPage] = useState(1);
  /** @param {AbortSignal} signal @returns {Promise<Plan>} */
  const load = async (signal) => {
    await new Promise((resolve) => void setTimeout(resolve, TYPING_PAUSE_MS));
    return request("GET", "group/reset", { query, signal });
  };
  const result = usePoll(load, Object.values(query), { every: 0 });
  useLayoutEffect(() => {
    onPlan(result.data);
    return () => onPlan();
  }, [result.data]);
  /** @param {Plan} plan */
  const show = ({ offsets, has_members }) => html`<div class="spread">
      <strong>${format.plural(offsets.length, "partition")}: ${effect(offsets)}</strong>
      <${Button} small onClick=${result.reload}>Preview again<//>
    </div>
    <${Table} label="New offsets" columns=${COLUMNS} rows=${offsets.slice((page - 1) * PAGE_SIZE, page * PAGE_SIZE)} />
    <${Pager} label="new offsets" page=${page} size=${PAGE_SIZE} total=${offsets.length} onPage=${setPage} />
    ${has_members && html`<${Notice} tone="bad" role="alert" title="The group has active members">Stop them, and then preview again.<//>`}`;
  return html`<${Loaded} result=${result}>${show}<//>`;
}

/** @param {{group: Summary}} props */
export function Reset({ group: { name, kind, topics } }) {
  /** @param {Values} values @param {(changes: Values) => void} set */
  const form = ({ target, time, offset, topic, partition }, set) => {
    const to = target === "time" ? new Date(time).toJSON() : target === "offset" ? offset : target;
    return html`<div class="row fields">
        <${Field} name="target" label="Move to" type="select" options=${TARGETS} />
        ${target === "time" && html`<${Field} name="time" label="Local time" type="datetime-local" step="1" required />`}
        ${target === "offset" && html`<${Field} name="offset" label="Offset" inputmode="numeric" pattern="[0-9]+" required />`}
        <${Field} name="topic" label="Topic" options=${topics} placeholder="All of its topics" />
        ${topic && html`<${Field} name="partition" label="Partition" type="number" min="0" placeholder="All" />`}
      </div>
      ${to && html`<${Preview} query=${{ name, to, topic, partition: topic && partition }} onPlan=${(/** @type {Plan} */ plan) => set({ plan })} />`}`;
  };
  /** @param {Values} values */
  const change = ({ plan }) => (plan && !plan.has_members ? { url: "group/reset", query: { name }, body: { offsets: plan.offsets } } : null);
  const loss = kind === "share" ? "Its acknowledgements and delivery counts for these partitions are discarded." : "Its committed offsets for these partitions are overwritten.";
  return html`<${Action} label="Reset offsets" wide initial=${{ target: "earliest", topic: "" }} request=${change} done="Offsets reset"
    danger=${() => `The group continues at exactly the previewed offsets. ${loss}`}>${form}<//>`;
}
