// What the screens of this folder share.
import { apiPath, commandOf } from "../queues/management.js";
import { Action, Badge, html, Page, Tabs, visible } from "../ui/index.js";

/** @import { Content } from "../ui/index.js" */

const SECTIONS = [{ label: "Links", href: "/links" }, { label: "Shovels", href: "/shovels" }, { label: "MQTT bridges", href: "/bridges" }];

/** @type {Record<string, string>} */
const TONES = {
  running: "ok", mirroring: "ok", copied: "ok",
  starting: "info", adopting: "info", promoting: "info", active: "info",
  paused: "warn", skipped: "warn", behind: "warn",
  stopped: "bad", failed: "bad", terminated: "bad",
};

/** @param {{title: string, children: Content}} props */
export const Section = ({ title, children }) => html`<${Page} title=${title}><${Tabs} tabs=${SECTIONS} />${children}<//>`;

/** Another broker may have chosen the text. @param {{text?: string | null}} props */
export const Problem = ({ text }) => text && html`<div class="link-problem small">${visible(text)}</div>`;

/** @param {{state: string, reason?: string | null, isFailing?: boolean}} props */
export const State = ({ state, reason, isFailing = Boolean(reason) }) =>
  html`<${Badge} tone=${isFailing && TONES[state] !== "bad" ? "warn" : TONES[state]}>${state}<//><${Problem} text=${reason} />`;

/**
 * The buttons of a shovel or a bridge. `at` and `definition` are the segments of its paths in the management API.
 * @param {{noun: string, command: string, row: {name: string, state: string, vhost?: string}, at: string[], definition: string[], danger: string}} props
 */
export function Controls({ noun, command, row: { name, state, vhost }, at, definition, danger }) {
  const line = (/** @type {string} */ verb) => commandOf(`${command} ${verb}`, { vhost }, name);
  const [label, verb] = state === "paused" ? ["Resume", "resume"] : ["Pause", "pause"];
  return html`<${Action} small label=${label} title=${`${label} ${noun}`} done=${`The ${noun} is ${verb}d`}
      request=${() => ({ url: apiPath(...at, verb), command: line(verb) })} />
    <${Action} small label="Delete" title=${`Delete ${noun}`} done=${`The ${noun} is deleted`} danger=${danger} confirm=${name}
      request=${() => ({ method: "DELETE", url: apiPath(...definition), command: line("delete") })} />`;
}
