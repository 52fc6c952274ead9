// Buttons, dialogs and short confirmations.
import { useEffect, useLayoutEffect, useRef, useState } from "../vendor/hooks.js";
import { classes, html, Store, useId } from "./core.js";
import { visible, visibleLines } from "./text.js";

/** @import { Content } from "./core.js" */
/** @typedef {string | number | [string | number, string]} Choice a value, or a value and its label */

const TOAST_MS = 5000;
const COPIED_MS = 1500;
const FLAG = /(?<= )(-[\w-]{1,24})/;

export const currentToast = new Store(/** @type {{text: string} | null} */ (null));

/** @param {string} text */
export function toast(text) {
  const shown = { text: visible(text) };
  currentToast.set(shown);
  setTimeout(() => currentToast.value === shown && currentToast.set(null), TOAST_MS);
}

/** @param {Choice[]} options */
export const labelled = (options) => options.map((option) => (Array.isArray(option) ? option : [option, option]));

/** @param {{kind?: string, small?: boolean, href?: string, children?: Content}} props */
export function Button({ kind, small, href, ...rest }) {
  const names = classes("button", kind, small && "small");
  return href ? html`<a class=${names} href=${href} ...${rest} />` : html`<button type="button" class=${names} ...${rest} />`;
}

/** @param {{label: string, value: unknown, options: Choice[], onChange: (value: any) => void}} props */
export function Segmented({ label, value, options, onChange }) {
  return html`<div class="segmented" role="group" aria-label=${label}>
    ${labelled(options).map(
      ([option, text]) => html`<button type="button" aria-pressed=${option === value} onClick=${() => onChange(option)}>${text}</button>`,
    )}
  </div>`;
}

/** @param {string} text */
async function copy(text) {
  try {
    await navigator.clipboard.writeText(text);
    return true;
  } catch {
    // The clipboard API is missing on plain HTTP, except on loopback.
    document.oncopy = (event) => {
      event.clipboardData?.setData("text/plain", text);
      event.preventDefault();
    };
    const isCopied = document.execCommand("copy");
    document.oncopy = null;
    return isCopied;
  }
}

/** @param {{text: string | (() => string), label?: string}} props */
export function Copy({ text, label = "Copy" }) {
  const [outcome, setOutcome] = useState("");
  useEffect(() => {
    const timer = setTimeout(() => setOutcome(""), COPIED_MS);
    return () => clearTimeout(timer);
  }, [outcome]);
  const onClick = async () => setOutcome((await copy(typeof text === "function" ? text() : text)) ? "Copied" : "Cannot copy");
  return html`<${Button} small aria-live="polite" onClick=${onClick}>${outcome || label}<//>`;
}

/** @param {{text: string}} props */
export function Command({ text }) {
  // A line break after the hyphens of a flag would read as another command.
  const parts = visibleLines(text).split(FLAG).map((part, at) => (at % 2 ? html`<span class="nowrap">${part}</span>` : part));
  return html`<div class="command"><code tabindex="0">${parts}</code><${Copy} text=${text} /></div>`;
}

/** A modal dialog, which is open as long as it is rendered. @param {{title: string, wide?: boolean, onClose: () => void, children: Content}} props */
export function Dialog({ title, wide, onClose, children }) {
  const [id, element] = [useId(), useRef(/** @type {HTMLDialogElement | null} */ (null))];
  useLayoutEffect(() => {
    const dialog = element.current;
    dialog?.showModal();
    /** @type {HTMLElement | null | undefined} */ (dialog?.querySelector(":is(input, select, textarea):enabled"))?.focus();
    // Closing it returns the focus to the button that opened it.
    return () => dialog?.close();
  }, []);
  return html`<dialog ref=${element} class=${classes(wide && "large")} aria-labelledby=${id} onClose=${() => element.current && onClose()}>
    <div class="dialog-head">
      <h2 id=${id}>${visible(title)}</h2>
      <${Button} kind="quiet" small aria-label="Close dialog" onClick=${onClose}>✕<//>
    </div>
    <div class="stack">${children}</div>
  </dialog>`;
}
