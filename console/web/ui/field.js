// Labelled form controls.
import { useContext, useLayoutEffect, useRef, useState } from "../vendor/hooks.js";
import { createContext } from "../vendor/preact.js";
import { Button, labelled } from "./controls.js";
import { classes, html, useId } from "./core.js";
import { visible } from "./text.js";

/** @typedef {Record<string, any>} Values */
/** @typedef {{currentTarget: HTMLInputElement}} Input */
/** @typedef {{id: string, label: string, type: string, value: any, options?: import("./controls.js").Choice[], onChange: (value: any) => void}} ControlProps */

/** How long typing must pause before it causes a request. */
export const TYPING_PAUSE_MS = 200;
const VERBATIM = { autocomplete: "off", autocapitalize: "off", spellcheck: false };

/** Holds the values of the fields in it that have a name. */
export const FormContext = createContext(/** @type {{values: Values, set: (changes: Values) => void} | null} */ (null));

/** @param {Pick<ControlProps, "id" | "options">} props */
const Suggestions = ({ id, options }) =>
  options && html`<datalist id=${id}>${labelled(options).map(([value, text]) => html`<option value=${value}>${text}</option>`)}</datalist>`;

/** The button under a list of rows. It moves the focus to the row that it adds. @param {{onClick: () => void}} props */
export function AddRow({ onClick, ...rest }) {
  /** @param {{currentTarget: HTMLElement}} event */
  const add = ({ currentTarget }) => {
    onClick();
    // The render that onClick has queued runs first.
    queueMicrotask(() => currentTarget.previousElementSibling?.querySelector("input")?.focus());
  };
  return html`<${Button} small kind="add-row" onClick=${add} ...${rest} />`;
}

/** @param {ControlProps} props */
function Pairs({ id, label, value, options, onChange }) {
  /** @type {string[][]} */
  const pairs = value || [];
  /** @param {string[]} pair @param {number} at */
  const row = (pair, at) => html`<div class="pair">
    ${["name", "value"].map(
      (part, side) => html`<input ...${VERBATIM} aria-label=${`${label} ${part} ${at + 1}`} placeholder=${part} value=${pair[side]}
        list=${options && !side ? `${id}-list` : undefined}
        onInput=${(/** @type {Input} */ event) => onChange(pairs.with(at, pair.with(side, event.currentTarget.value)))} />`,
    )}
    <${Button} kind="quiet" aria-label=${`Remove row ${at + 1} of ${label}`} onClick=${() => onChange(pairs.toSpliced(at, 1))}>✕<//>
  </div>`;
  return html`<div class="pairs" role="group" aria-label=${label}>
    ${pairs.map(row)}
    <${AddRow} aria-label=${`Add to ${label}`} onClick=${() => onChange([...pairs, ["", ""]])}>Add<//>
    <${Suggestions} id=${`${id}-list`} options=${options} />
  </div>`;
}

/** @param {ControlProps} props */
function Control({ label, type, value, options, onChange, ...rest }) {
  const onInput = (/** @type {Input} */ { currentTarget }) => onChange(type === "checkbox" ? currentTarget.checked : currentTarget.value);
  switch (type) {
    case "pairs":
      return html`<${Pairs} ...${{ id: rest.id, label, value, options, onChange }} />`;
    case "checkbox":
      return html`<input type="checkbox" checked=${Boolean(value)} onChange=${onInput} ...${rest} />`;
    case "select":
      return html`<select value=${value} onChange=${onInput} ...${rest}>
        ${labelled(options ?? []).map(([option, text]) => html`<option value=${option}>${visible(text)}</option>`)}
      </select>`;
    case "textarea":
      return html`<textarea rows="5" ...${VERBATIM} value=${value} onInput=${onInput} ...${rest} />`;
    default:
      return html`<input type=${type} ...${VERBATIM} list=${options && `${rest.id}-list`} value=${value} onInput=${onInput} ...${rest} />
        <${Suggestions} id=${`${rest.id}-list`} options=${options} />`;
  }
}

/** Other props become attributes of the control. @param {Partial<ControlProps> & {name?: string, hint?: import("./core.js").Content}} props */
export function Field({ label, name, type = "text", hint, value, onChange, ...rest }) {
  const [id, form] = [useId(), useContext(FormContext)];
  /** @param {unknown} next */
  const change = (next) => {
    if (name) form?.set({ [name]: next });
    onChange?.(next);
  };
  return html`<div class=${classes("field", type === "checkbox" && "check")}>
    <label for=${id}>${label}</label>
    <${Control} ...${{ id, label, name, type, ...rest }} value=${value ?? (name && form?.values[name]) ?? ""} onChange=${change}
      aria-describedby=${hint ? `${id}-hint` : undefined} />
    ${hint && html`<p id=${`${id}-hint`} class="muted small">${hint}</p>`}
  </div>`;
}

/** Reports its text when typing pauses. The key "/" focuses it. @param {{label: string, value: string, onChange: (text: string) => void}} props */
export function Search({ label, value, onChange }) {
  const [text, setText] = useState(value);
  const timer = useRef(0);
  useLayoutEffect(() => setText(value), [value]);
  // The cleanup of useEffect waits for a paint, so the timer could still fire on the next screen.
  useLayoutEffect(() => () => clearTimeout(timer.current), []);
  const onInput = (/** @type {Input} */ { currentTarget: { value: typed } }) => {
    setText(typed);
    clearTimeout(timer.current);
    timer.current = setTimeout(() => onChange(typed), TYPING_PAUSE_MS);
  };
  return html`<input class="filter" type="search" ...${VERBATIM} aria-label=${label} aria-keyshortcuts="/" placeholder=${label} value=${text} onInput=${onInput} />`;
}
