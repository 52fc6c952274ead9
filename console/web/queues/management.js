// Requests to the management API. It has no previews, so the page writes the equivalent command.
import { PATH_PREFIX, session } from "../ui/index.js";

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

/** A change for an Action. @param {string} method @param {string} url @param {unknown} [body] */
export function apiChange(method, url, body) {
  const user = session.value?.login_required ? quote(session.value.user ?? "") : "guest:guest";
  const data = body ? ` -H 'Content-Type: application/json' -d ${quote(JSON.stringify(body))}` : "";
  return { method, url, body, command: `curl -u ${user} -X ${method} ${quote(location.origin + PATH_PREFIX + url)}${data}` };
}
