// The dead letters of a share group.
import { Action, Card, Empty, Facts, format, html, Loaded, useApi } from "../ui/index.js";
import { topicLink } from "./common.js";

/** @typedef {{from: string, redriven: number, skipped: number, complete: boolean}} Counts */

/** @param {Counts} counts */
const outcome = ({ redriven, complete }) => `${format.plural(redriven, "record")} redriven${complete ? "" : ". More are left: redrive again"}`;

/** @param {{group: import("./common.js").Summary}} props */
export function DeadLetters({ group: { name, dead_letter_topic } }) {
  // Counting reads the topic, so it is not repeated.
  const result = useApi(dead_letter_topic && "group/redrive", { name }, { every: 0 });
  if (!dead_letter_topic) {
    return html`<${Empty} title="No dead-letter topic">
      To keep the records that this group rejects, set its <code>errors.deadletterqueue.topic.name</code>.
    <//>`;
  }
  /** @param {Counts} counts */
  const facts = ({ from, redriven, skipped, complete }) => html`<${Facts} items=${[
    ["Topic", topicLink(from)],
    ["Waiting for a redrive", `${complete ? "" : "at least "}${format.plural(redriven, "record")}`],
    ["Deleted from their topic", skipped > 0 && format.plural(skipped, "record")],
  ]} />`;
  const redrive = html`<${Action} label="Redrive" title="Redrive dead letters" kind="primary" done=${outcome}
    request=${() => ({ url: "group/redrive", query: { name } })}>
    <p>The original records are delivered to this group again, with new delivery counts. Other groups are not affected.</p>
  <//>`;
  return html`<${Card} title="Dead letters" hint="Records that were rejected, expired or delivered too often." actions=${redrive}>
    <${Loaded} result=${result}>${facts}<//>
  <//>`;
}
