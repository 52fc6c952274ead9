// The settings of a topic. Edits collect in the table, and are applied together after a look at the difference.
import { Action, Badge, Button, format, html, Loaded, Name, Notice, PagedTable, path, useApi, useSession, useState } from "../ui/index.js";
import { withoutUnit, withUnit } from "./values.js";

/**
 * @import { Column } from "../ui/index.js"
 * @typedef {{name: string, value: string | null}} Value
 * @typedef {Value & {source: string, inherited: Value | null, description: string | null}} Setting
 * @typedef {Record<string, string | null | undefined>} Edits null resets a setting, and undefined leaves it
 * @typedef {Setting & {next: string | null}} Change
 */

const SOURCES = new Map(Object.entries({ topic: "This topic", broker: "Broker", default: "Default" }));
const COMMON = ["cleanup.policy", "compression.type", "durability", "max.message.bytes", "min.insync.replicas", "retention.bytes", "retention.ms"];

/** The topic's own settings come first, and then those that are changed most often. @param {Setting} setting */
const rank = ({ name, source }) => (source === "topic" ? 0 : COMMON.includes(name) ? 1 : 2);

/** Enter opens the review, whose button is many tab stops away. @param {KeyboardEvent} event */
function reviewOnEnter(event) {
  if (event.key !== "Enter") return;
  event.preventDefault();
  /** @type {HTMLElement | null} */ (document.querySelector(".setting-review [aria-haspopup]"))?.click();
}

/** @param {Value} setting */
const shown = ({ name, value }) => html`<${Name} value=${value} />${withUnit(name, value) && ` (${withUnit(name, value)})`}`;

/** @param {Change} change */
const difference = ({ name, value, next, inherited }) => html`<div class="setting-diff">
  <b>${name}</b>
  <del>${shown({ name, value })}</del>
  <ins>${next !== null ? shown({ name, value: next }) : inherited ? html`${shown(inherited)}, from ${inherited.name}` : "the default"}</ins>
</div>`;

/** @param {Change} change */
function mayDelete({ name, value, next }) {
  const limit = (/** @type {string | null} */ text) => (Number(text) < 0 ? Infinity : Number(text));
  return name === "cleanup.policy" || (name.startsWith("retention.") && (next === null || limit(next) < limit(value)));
}

/** @param {{url: string, edited: Setting[], edits: Edits, clear: () => void}} props */
function Review({ url, edited, edits, clear }) {
  /** @type {Change[]} */
  let changes = [];
  let problem = "";
  try {
    changes = edited.map((it) => ({ ...it, next: edits[it.name] === null ? null : withoutUnit(it.name, edits[it.name] ?? "") }));
  } catch (error) {
    problem = /** @type {Error} */ (error).message;
  }
  const set = Object.fromEntries(changes.filter((it) => it.next !== null).map((it) => [it.name, it.next]));
  const unset = changes.filter((it) => it.next === null).map((it) => it.name);
  const actions = html`<${Button} onClick=${clear}>Discard<//>
    <${Action} label="Review changes" submit="Apply" kind="primary" disabled=${Boolean(problem)} done="Settings changed" onDone=${clear}
      request=${() => ({ url, body: { set, unset } })}
      danger=${changes.some(mayDelete) ? "This change can delete messages that the topic has now." : undefined}>
      ${changes.map(difference)}
    <//>`;
  return html`<div class="setting-review">
    <${Notice} tone=${problem ? "warn" : "info"} title=${format.plural(edited.length, "unsaved change")} actions=${actions}>${problem}<//>
  </div>`;
}

/** @param {{setting: Setting, edit: Edits[string], onEdit: (edit: Edits[string]) => void}} props */
function Editor({ setting: { name, value, source }, edit, onEdit }) {
  const isReadOnly = useSession().read_only;
  const text = (edit === undefined ? value : edit) ?? "";
  return html`<div class="setting-editor">
    <input class="mono" aria-label=${name} value=${text} readonly=${isReadOnly} placeholder=${edit === null ? "Default" : ""} spellcheck=${false}
      onKeyDown=${reviewOnEnter}
      onInput=${(/** @type {import("../ui/index.js").Input} */ { currentTarget }) => onEdit(currentTarget.value === (value ?? "") ? undefined : currentTarget.value)} />
    <span class="muted small nowrap">${withUnit(name, text)}</span>
    ${(edit !== undefined || source === "topic") &&
      html`<${Button} small disabled=${isReadOnly} onClick=${() => onEdit(edit === undefined ? null : undefined)}>${edit === undefined ? "Reset" : "Undo"}<//>`}
  </div>`;
}

/** @param {import("./actions.js").Props} props */
export function Settings({ topic }) {
  const url = path`topics/${topic.name}/settings`;
  /** @type {import("../ui/index.js").Result<{items: Setting[]}>} */
  const result = useApi(url);
  const [edits, setEdits] = useState(/** @type {Edits} */ ({}));
  const rows = result.data?.items.toSorted((a, b) => rank(a) - rank(b)) ?? [];
  const edited = rows.filter((it) => edits[it.name] !== undefined);
  /** @type {Column<Setting>[]} */
  const columns = [
    { key: "name", label: "Setting", render: (it) => html`<div class="setting-name"><b>${it.name}</b><p class="muted small">${it.description}</p></div>` },
    {
      key: "value", label: "Value",
      render: (it) => html`<${Editor} setting=${it} edit=${edits[it.name]} onEdit=${(/** @type {Edits[string]} */ edit) => setEdits((old) => ({ ...old, [it.name]: edit }))} />`,
    },
    {
      key: "source", label: "Source", wide: true,
      render: (it) => (edited.includes(it) ? html`<${Badge} tone="warn">Edited<//>` : html`<${Badge} tone=${it.source === "topic" && "info"}>${SOURCES.get(it.source)}<//>`),
    },
  ];
  return html`<${Loaded} result=${result}>
    ${() => html`<${PagedTable} label="Settings" rows=${rows} columns=${columns} pageSize=${200} rowKey=${(/** @type {Setting} */ it) => it.name}
        toolbar=${html`<span class="muted small setting-hint">Times and sizes can have units, such as 7d or 1GiB. Press Enter to review your changes.</span>`} />
      ${edited.length > 0 && html`<${Review} url=${url} edited=${edited} edits=${edits} clear=${() => setEdits({})} />`}`}
  <//>`;
}
