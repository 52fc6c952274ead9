// Requests to the management API. It has no previews, so the page writes the equivalent command.
import { session } from "../ui/index.js";

/** Quotes a word for bash and zsh. @param {string} text */
export function quote(text) {
  if (!/[\p{Cc}\p{Cf}]/u.test(text)) return `'${text.replaceAll("'", "'\\''")}'`;
  const bytes = (/** @type {string} */ part) => [...new TextEncoder().encode(part)].map((byte) => `\\x${byte.toString(16).padStart(2, "0")}`).join("");
  return `$'${text.replace(/[\p{Cc}\p{Cf}'\\!]/gu, bytes)}'`;
}

/** Leaves out the segments that are undefined. @param {(string | undefined)[]} segments */
export function apiPath(...segments) {
  // A browser would remove these segments, and so address another object.
  if (segments.some((it) => it === "." || it === "..")) throw new Error('A browser cannot use the names "." and "..". Use the management API.');
  return `/api/${segments.filter((it) => it !== undefined).map(encodeURIComponent).join("/")}`;
}

/** A `millrace` command. Options without a value are left out. @param {string} verb @param {Record<string, unknown>} options @param {string[]} words */
export function commandOf(verb, options, ...words) {
  const given = Object.entries(options).filter(([, value]) => value != null && value !== false);
  const flags = given.map(([name, value]) => (value === true ? `--${name}` : `--${name}=${quote(String(value))}`));
  const separator = words.some((word) => word.startsWith("-")) && "--";
  return ["millrace", verb, ...flags, session.value?.queue_command_options, separator, ...words.map(quote)].filter(Boolean).join(" ");
}
