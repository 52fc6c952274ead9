// What the screens for groups share.
import { Badge, format, html, Name, path } from "../ui/index.js";

/** @typedef {number | string | null} Offset a string beyond 2^53 */
/** @typedef {{time_ms: number, cause: string, reason: string, member: string | null, detail: string | null}} Rebalance */
/** @typedef {{id: string, sources: string[], sinks: string[], changelogs: string[]}} Subtopology */
/**
 * @typedef {{name: string, kind: string, state: string, coordinator: number | null, assignor: string | null, epoch: number | null,
 *   members: number | null, classic_members: number, topics: string[], partitions: number, unavailable_partitions: number, lag: Offset,
 *   seconds: number | null, last_rebalance: Rebalance | null, dead_letter_topic: string | null, subtopologies: Subtopology[]}} Summary
 */

/** @param {{state: string}} props */
export function State({ state }) {
  const words = state.replace(/(?!^)[A-Z]/g, (letter) => ` ${letter.toLowerCase()}`);
  return html`<${Badge} tone=${state === "Stable" ? "ok" : state !== "Empty" && "warn"}>${words}<//>`;
}

/** @param {number | null} seconds */
export const age = (seconds) => format.duration(seconds == null ? null : seconds * 1000);

/** @param {string} topic */
export const topicLink = (topic) => html`<${Name} value=${topic} href=${path`/topics/${topic}`} />`;
