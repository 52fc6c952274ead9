// The dialog through which every change goes. It shows the equivalent command, and asks before anything is destroyed.
import { useLayoutEffect, useRef, useState } from "../vendor/hooks.js";
import { ApiError, refresh, request, toJson, useSession } from "./api.js";
import { Button, Command, Dialog, toast } from "./controls.js";
import { html } from "./core.js";
import { Field, FormContext, TYPING_PAUSE_MS } from "./field.js";
import { Failure, Notice } from "./layout.js";
import { visible } from "./text.js";

/** @import { Content } from "./core.js" */
/** @import { Values } from "./field.js" */
/**
 * A change through the management API brings its `command`. `isReport` recognizes the body of an error that is shown as the result.
 * @typedef {{method?: string, url: string, query?: import("./router.js").Query, body?: unknown, command?: string,
 *   isReport?: (body: any) => boolean}} Change
 */
/** @typedef {{reply?: any, error?: ApiError}} Outcome */
/**
 * @typedef {object} ActionProps
 * @property {string} label the button's text, and the default for `title` and `submit`
 * @property {string} [title]
 * @property {string} [submit]
 * @property {boolean} [wide]
 * @property {string | ((values: Values) => string | undefined)} [danger] what will be lost
 * @property {string} [confirm] a name that the user must type
 * @property {Values} [initial]
 * @property {(values: Values) => Change | null} request returns null if the form is incomplete, and throws if it is invalid
 * @property {(reply: any, values: Values) => Content} [preview]
 * @property {(reply: any) => Content} [result] replaces the form after the change
 * @property {string | ((reply: any) => string)} [done] the text of a toast
 * @property {(reply: any, values: Values) => void} [onDone]
 * @property {any} [children] fields, or a function of the values and their setter
 */

/** @param {ActionProps["request"]} build @param {Values} values @returns {{change?: Change | null, invalid?: ApiError}} */
function changeOf(build, values) {
  try {
    return { change: build(values) };
  } catch (error) {
    return { invalid: ApiError.from(error) };
  }
}

/** @param {Change} change @param {true} [preview] @param {AbortSignal} [signal] @returns {Promise<Outcome>} */
const perform = ({ method = "POST", url, query, body, isReport }, preview, signal) =>
  request(method, url, { query: { ...query, preview }, body, signal }).then(
    (reply) => ({ reply }),
    (error) => (isReport?.(error.body) ? { reply: error.body } : { error: ApiError.from(error) }),
  );

/** Asks the broker what the change would do. @param {Change | null | undefined} change @param {{current: HTMLFormElement | null}} form */
function usePreview(change, form) {
  const [state, setState] = useState(/** @type {Outcome & {key?: string}} */ ({}));
  const key = toJson(change ?? null);
  useLayoutEffect(() => {
    if (!change || !form.current?.checkValidity()) return setState({ key });
    // The management API has no previews, and would make the change.
    if (change.url.startsWith("/")) return setState({ key, reply: { command: change.command } });
    const controller = new AbortController();
    const load = async () => {
      const outcome = await perform(change, true, controller.signal);
      if (!controller.signal.aborted) setState({ key, ...outcome });
    };
    const timer = setTimeout(load, state.key ? TYPING_PAUSE_MS : 0);
    return () => {
      controller.abort();
      clearTimeout(timer);
    };
  }, [key]);
  return { ...state, isPending: state.key !== key };
}

/** @param {{command?: string}} props */
const Equivalent = ({ command }) => html`<div class="field equivalent">
  <span class="muted small">The same on the command line</span>
  ${command ? html`<${Command} text=${command} />` : html`<p class="command muted small">The command appears when the form is complete and valid.</p>`}
</div>`;

/** @param {ActionProps & {onClose: () => void, onSuccess: (reply: any, values: Values) => void}} props */
function ActionForm({ label, title, submit, danger, confirm, initial, request: build, preview, children, onClose, onSuccess }) {
  const [values, setValues] = useState(initial ?? {});
  const [typed, setTyped] = useState("");
  const [attempt, setAttempt] = useState(/** @type {{isRunning?: boolean, error?: ApiError, values?: Values}} */ ({}));
  const form = useRef(/** @type {HTMLFormElement | null} */ (null));
  const { change, invalid } = changeOf(build, values);
  const planned = usePreview(change, form);
  const warning = typeof danger === "function" ? danger(values) : danger;
  const phrase = confirm ? visible(confirm).trim() : "";
  // The user must have seen the effect of a destructive change.
  const awaitsPreview = planned.isPending && Boolean(warning || preview);
  const isBlocked = useSession().read_only || !change || awaitsPreview || typed.trim() !== phrase;
  const failure = attempt.values === values ? attempt.error : undefined;
  const error = invalid ?? failure ?? planned.error;
  const set = (/** @type {Values} */ changes) => setValues((old) => ({ ...old, ...changes }));

  /** @param {Event} event */
  const onSubmit = async (event) => {
    event.preventDefault();
    event.stopPropagation();
    if (isBlocked || attempt.isRunning) return;
    setAttempt({ isRunning: true });
    const outcome = await perform(change);
    if (!outcome.error) onSuccess(outcome.reply, values);
    else if (form.current) setAttempt({ error: outcome.error, values });
    else toast(`${title ?? label} failed: ${outcome.error.message}`);
  };

  return html`<form class="stack" ref=${form} onSubmit=${onSubmit} aria-busy=${planned.isPending || Boolean(attempt.isRunning)}>
    <${FormContext.Provider} value=${{ values, set }}>${typeof children === "function" ? children(values, set) : children}<//>
    ${planned.reply && preview?.(planned.reply, values)}
    ${warning && html`<${Notice} tone="warn">${warning}<//>`}
    ${phrase && html`<${Field} label=${html`Type <b class="mono name phrase">${phrase}</b> to confirm`} value=${typed} onChange=${setTyped} />`}
    <${Equivalent} command=${planned.reply?.command} />
    <div class="dialog-buttons">
      ${error && html`<${Failure} error=${error}>${failure?.status === 0 && "The change may have been made. Check before you try again."}<//>`}
      <${Button} onClick=${onClose}>${attempt.isRunning ? "Close" : "Cancel"}<//>
      <${Button} type="submit" kind=${warning ? "primary danger" : "primary"} disabled=${isBlocked}>
        ${attempt.isRunning ? "Working…" : (submit ?? label ?? title)}
      <//>
    </div>
  </form>`;
}

/** @param {ActionProps & {onClose: () => void}} props */
export function ActionDialog(props) {
  const { label, title = label, wide, result, done, onDone, onClose } = props;
  const [finished, setFinished] = useState(/** @type {Outcome | null} */ (null));
  // A refresh may remove this dialog from the page, so it waits until the result has been read.
  const finish = () => {
    onClose();
    refresh();
  };
  /** @param {any} reply @param {Values} values */
  const onSuccess = (reply, values) => {
    const hasResult = Boolean(result?.(reply));
    if (done || !hasResult) toast(typeof done === "function" ? done(reply) : (done ?? "Done"));
    onDone?.(reply, values);
    if (hasResult) setFinished({ reply });
    else finish();
  };
  return html`<${Dialog} key=${Boolean(finished)} title=${title} wide=${wide} onClose=${finished ? finish : onClose}>
    ${finished
      ? html`<form class="stack" onSubmit=${(/** @type {Event} */ event) => event.preventDefault()}>
          ${result?.(finished.reply)}
          <div class="dialog-buttons"><${Button} kind="primary" onClick=${finish}>Close<//></div>
        </form>`
      : html`<${ActionForm} ...${props} onSuccess=${onSuccess} />`}
  <//>`;
}

/** A button that opens an ActionDialog. @param {ActionProps & {kind?: string, small?: boolean, disabled?: boolean}} props */
export function Action({ kind, small, disabled, ...props }) {
  const [isOpen, setOpen] = useState(false);
  const isReadOnly = useSession().read_only;
  return html`<${Button} kind=${kind ?? (typeof props.danger === "string" && "danger")} small=${small} disabled=${disabled || isReadOnly}
      title=${isReadOnly ? "The console is read-only" : undefined} aria-haspopup="dialog" onClick=${() => setOpen(true)}>${props.label}<//>
    ${isOpen && html`<${ActionDialog} ...${props} onClose=${() => setOpen(false)} />`}`;
}
