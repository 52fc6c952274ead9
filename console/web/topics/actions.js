// The dialogs that create, grow, purge and delete a topic.
import { Action, Field, format, html, navigate, Notice, path, visible } from "../ui/index.js";
import { optionalNumber, position, withoutUnit } from "./values.js";

/** @import { Values } from "../ui/index.js" */
/** @typedef {{topic: import("./index.js").Topic}} Props */

const SUGGESTED_SETTINGS = ["compression.type", "max.message.bytes", "millrace.deliver.to", "min.insync.replicas", "retention.bytes", "segment.bytes"];
const POLICIES = [["", "Cluster default"], ["delete", "Delete old messages"], ["compact", "Keep the last of each key"], ["compact,delete", "Compact and delete"]];

/** @param {Values} values */
function creation({ name, partitions, replicas, retention, policy, more = [] }) {
  const pairs = [retention && ["retention.ms", retention], policy && ["cleanup.policy", policy], ...more].filter((pair) => pair?.[0]);
  const settings = Object.fromEntries(pairs.map(([key, value]) => [key.trim(), withoutUnit(key.trim(), value)]));
  if (Object.keys(settings).length < pairs.length) throw new Error("A setting is given twice.");
  return name ? { url: "topics", body: { name: name.trim(), partitions: optionalNumber(partitions), replication_factor: optionalNumber(replicas), settings } } : null;
}

export const CreateTopic = () => html`<${Action} label="Create topic" kind="primary" request=${creation} done="Topic created"
  onDone=${(/** @type {{name: string}} */ { name }) => navigate(path`/topics/${name}`)}>
  <${Field} name="name" label="Name" required hint="Letters, digits, periods, underscores and hyphens." />
  <div class="row fields">
    <${Field} name="partitions" label="Partitions" type="number" min="1" placeholder="Cluster default" />
    <${Field} name="replicas" label="Replicas" type="number" min="1" placeholder="Cluster default" />
  </div>
  <div class="row fields">
    <${Field} name="policy" label="Cleanup" type="select" options=${POLICIES} />
    <${Field} name="retention" label="Retention" placeholder="Cluster default" hint="Such as 12h or 7d; -1 for no limit." />
  </div>
  <${Field} name="more" label="Other settings" type="pairs" options=${SUGGESTED_SETTINGS} />
<//>`;

/** @param {Props} props */
export const AddPartitions = ({ topic }) => html`<${Action} label="Add partitions" kind="" done="Partitions added" initial=${{ total: topic.partitions + 1 }}
  danger="Partitions cannot be removed. Keys will map to other partitions, so new messages of a key can be read before its older ones."
  request=${(/** @type {Values} */ { total }) => ({ url: path`topics/${topic.name}/partitions`, body: { partitions: Number(total) } })}>
  <${Field} name="total" label="New total" type="number" required min=${topic.partitions + 1} hint=${`The topic has ${format.plural(topic.partitions, "partition")}.`} />
<//>`;

/** @param {Props["topic"]} topic @param {string} text */
const warning = (topic, text) => `${topic.internal ? "The cluster keeps its own state in this internal topic. " : ""}${text} This cannot be undone.`;

/** @param {Props} props */
export function Purge({ topic }) {
  /** @param {Values} values */
  const request = ({ partition, before }) => {
    if (topic.settings?.["cleanup.policy"] === "compact") throw new Error("A compacted topic cannot be purged. Set its cleanup.policy to compact,delete first.");
    return { url: path`topics/${topic.name}/purge`, body: { partition: optionalNumber(partition), before: position(before) } };
  };
  return html`<${Action} label="Purge" title=${`Purge ${topic.name}`} confirm=${topic.name} request=${request} done="Messages deleted"
    danger=${warning(topic, "The messages are deleted, whether or not they were consumed.")}
    preview=${(/** @type {{offsets: number}} */ { offsets }) => html`<p>At present, this covers <b>${format.plural(offsets, "offset")}</b>.</p>`}>
    <div class="row fields">
      <${Field} name="partition" label="Partition" type="number" min="0" max=${topic.partitions - 1} placeholder="All" />
      <${Field} name="before" label="Before" placeholder="The end" hint="An offset, an age such as 7d, or a time such as 2030-01-31 12:00." />
    </div>
  <//>`;
}

/** @param {{dependents: string[]}} reply */
const inUse = ({ dependents }) => dependents.length > 0 && html`<${Notice} tone="warn" title="This topic is in use">
  <ul>${dependents.map((text) => html`<li>${visible(text)}</li>`)}</ul>
<//>`;

/** @param {Props} props */
export const DeleteTopic = ({ topic }) => html`<${Action} label="Delete" title=${`Delete ${topic.name}`} submit="Delete topic" confirm=${topic.name} preview=${inUse}
  danger=${warning(topic, `The topic is deleted with its settings and all its messages (${format.bytes(topic.bytes)}).`)}
  request=${() => ({ method: "DELETE", url: path`topics/${topic.name}` })} done="Topic deleted" onDone=${() => navigate("/topics")} />`;
