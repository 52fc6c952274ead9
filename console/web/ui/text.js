// Text that users chose. It must not hide characters, or reorder the text around it.
import { classes, html } from "./core.js";
import { ago, time } from "./format.js";

// Control and format characters, except the two joiners that emoji and some scripts need.
const INVISIBLE = /(?!\p{Join_Control})[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu;
/** @type {Record<string, string>} */
const WHITESPACE = { "\n": "\\n", "\r": "\\r", "\t": "\\t" };
/** In a table, a longer name may wrap. */
const SHORT_NAME_MAX = 16;

/** @param {string} character */
const escaped = (character) => WHITESPACE[character] ?? `\\u{${character.codePointAt(0)?.toString(16)}}`;

/** Writes invisible characters as escapes. @param {unknown} text */
export const visible = (text) => String(text).replace(INVISIBLE, escaped);

/** The same, but keeps line breaks and tabs. @param {string} text */
export const visibleLines = (text) => text.replace(INVISIBLE, (character) => (character in WHITESPACE ? character : escaped(character)));

/** @param {{value: unknown, href?: string}} props */
export function Name({ value, href }) {
  if (value == null) return html`<span class="muted">–</span>`;
  const text = visible(value);
  const content = text
    ? html`<bdi class=${classes("name", text.length > SHORT_NAME_MAX && "long")}>${text.trim() ? text : `"${text}"`}</bdi>`
    : html`<i class="muted">(empty)</i>`;
  return href ? html`<a href=${href}>${content}</a>` : content;
}

/** @param {{ms: import("./format.js").Numeric, relative?: boolean}} props */
export function Time({ ms, relative }) {
  const exact = ms == null ? null : new Date(Number(ms)).toJSON();
  return html`<time class="nowrap" datetime=${exact} title=${exact}>${relative ? ago(ms) : time(ms)}</time>`;
}
