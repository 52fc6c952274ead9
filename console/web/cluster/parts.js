// What the Cluster screens share.
import { Badge, format, html, Meter, Name, Page, path, Tabs } from "../ui/index.js";

/** @import { Column, Content, Tone } from "../ui/index.js" */
/** @typedef {{topic: string, partition: number}} Key */
/** @typedef {Key & {from: number[], to: number[]}} Move */
/** @typedef {{broker: number, role: keyof typeof ROLES}} Replica */

const TABS = ["Brokers", "Map", "Partitions", "Moves", "Balancer", "Transactions", "Storage", "Connections", "Settings"].map((label, at) => ({
  label,
  href: at ? `/cluster/${label.toLowerCase()}` : "/cluster",
}));

export const ROLES = { leader: "leader", follower: "in sync", adding: "being copied", out_of_sync: "out of sync", offline: "offline" };

/** @type {Record<string, [string, Tone]>} */
const STATES = {
  serves: ["Up", "ok"],
  active: ["Up", "ok"],
  fenced: ["Down", "bad"],
  down: ["Down", "bad"],
  gone: ["Gone", "bad"],
  unresponsive: ["No response", "bad"],
  draining: ["Draining", "warn"],
  cordoned: ["Cordoned", "warn"],
  unmeasured: ["Not measured yet", "info"],
};

/** @param {{actions?: Content, children: Content}} props */
export const ClusterPage = ({ actions, children }) => html`<${Page} title="Cluster" actions=${actions}><${Tabs} tabs=${TABS} />${children}<//>`;

/** @param {{state: string}} props */
export const State = ({ state }) => html`<${Badge} tone=${STATES[state]?.[1]}>${STATES[state]?.[0] ?? state}<//>`;

/** @param {number} id */
export const brokerLink = (id) => html`<a class="nowrap" href=${`/cluster/brokers/${id}`}>Broker ${id}</a>`;

/** @param {Key} key */
export const nameOf = ({ topic, partition }) => `${topic}-${partition}`;

/** A bar with its figure. @param {{label: string, share: number, text?: string, tone?: Tone}} props */
export const Gauge = ({ label, share, text = format.percent(share), tone }) =>
  html`<div class="gauge"><span class="small nowrap">${text}</span><${Meter} label=${label} value=${share} tone=${tone} /></div>`;

/** The same for a resource that should not run out. @param {{label: string, share: number, text?: string}} props */
export const Usage = (props) => html`<${Gauge} ...${props} tone=${props.share > 0.9 ? "bad" : undefined} />`;

export const Legend = () => html`<ul class="replica-legend small muted" aria-label="Legend">
  ${Object.entries(ROLES).map(([role, text]) => html`<li><span class="replica" data-role=${role} /> ${text}</li>`)}
</ul>`;

/** @type {Column<Key>} */
export const PARTITION = { key: "topic", label: "Partition", render: (row) => html`<${Name} value=${nameOf(row)} href=${path`/topics/${row.topic}`} />` };

/** @type {Column<Move>} */
export const ROUTE = { key: "to", label: "Brokers", render: ({ from, to }) => html`<span class="nowrap"><span class="muted">${from.join(", ")} → </span>${to.join(", ")}</span>` };

/** Says that a list is cut short. @param {{total: number, shown: number}} props */
export const More = ({ total, shown }) => total > shown && html`<p class="muted small">And ${format.count(total - shown)} more.</p>`;
