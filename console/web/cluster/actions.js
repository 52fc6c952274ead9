// The dialogs that move partitions and elect leaders.
import { Action, Field, format, html, navigate, Notice, Table, useApi } from "../ui/index.js";
import { More, nameOf, PARTITION, ROUTE } from "./parts.js";

/** @import { Values } from "../ui/index.js" */
/** @import { Key, Move } from "./parts.js" */
/** @typedef {{moves: number, plan: Move[]}} Plan */
/** @typedef {{elected: number, failed: number, failures: Key[]}} Elections */

export const MIB = 2 ** 20;
const PREVIEWED_MAX = 6;

export const ThrottleField = () => html`<${Field} name="throttle" label="Speed limit in MiB/s" type="number" min="0.001" step="any" placeholder="No limit"
  hint="For each broker and direction. The limit is removed when the last move ends." />`;

/** @param {Values} values */
export const throttleOf = ({ throttle }) => (throttle ? Math.ceil(throttle * MIB) : null);

/** @param {Plan} reply */
export const showPlan = ({ moves, plan }) => html`
  <${Table} label="Plan" columns=${[PARTITION, ROUTE]} rows=${plan.slice(0, PREVIEWED_MAX)} empty=${html`<${Notice}>No partition has to move.<//>`} />
  <${More} total=${moves} shown=${PREVIEWED_MAX} />`;

const STARTS_MOVES = {
  preview: showPlan,
  done: (/** @type {Plan} */ { moves }) => `Started ${format.plural(moves, "move")}`,
  onDone: (/** @type {Plan} */ { moves }) => moves && navigate("/cluster/moves"),
};

/** @param {string} text */
function parseIds(text) {
  if (/[^\d,\s]/.test(text)) throw new Error("Write broker ids with commas between them, such as 1, 2, 3.");
  return text.match(/\d+/g)?.map(Number) ?? [];
}

function ReplicasField() {
  /** @type {import("./brokers.js").Broker[]} */
  const brokers = useApi("cluster/brokers", { page_size: 20 }, { every: 0 }).data?.items ?? [];
  const usable = brokers.filter(({ state }) => state === "serves").map(({ id, rack }) => (rack ? `${id} (${rack})` : id));
  return html`<${Field} name="replicas" label="Replicas" required hint=${`Broker ids, the preferred leader first. Available: ${usable.join(", ")}`} />`;
}

/** @param {Key & {replicas: number[]}} props */
export function Reassign({ topic, partition, replicas }) {
  const request = (/** @type {Values} */ values) => ({ url: "cluster/moves", body: { topic, partition, replicas: parseIds(values.replicas), throttle: throttleOf(values) } });
  const danger = (/** @type {Values} */ values) => (values.replicas.match(/\d+/g)?.length < replicas.length ? "The partition will have fewer copies than it has now." : undefined);
  return html`<${Action} small label="Move" title=${`Move ${nameOf({ topic, partition })}`} initial=${{ replicas: replicas.join(", ") }} request=${request} danger=${danger} ...${STARTS_MOVES}>
    <${ReplicasField} /><${ThrottleField} />
  <//>`;
}

/** @param {{topic?: string}} props */
export const Spread = ({ topic }) => html`<${Action} label="Spread evenly" ...${STARTS_MOVES}
  request=${(/** @type {Values} */ values) => ({ url: "cluster/moves", body: { topic, balance: true, throttle: throttleOf(values) } })}>
  <p>Evens out the number of replicas and preferred leaders of ${topic ?? "all topics"}. The <a href="/cluster/balancer">balancer</a> goes by measured load instead.</p>
  <${ThrottleField} />
<//>`;

/** @param {Elections} reply */
const showFailures = ({ failed, failures }) => failed > 0 && html`
  <${Notice} tone="warn" title=${`${format.plural(failed, "election")} failed`}>The replica is offline, out of sync or on a draining broker.<//>
  <${Table} label="Failed elections" columns=${[PARTITION, { key: "error", label: "Error" }]} rows=${failures} />
  <${More} total=${failed} shown=${failures.length} />`;

const ELECTS = { result: showFailures, done: (/** @type {Elections} */ { elected }) => (elected ? `Elected ${format.plural(elected, "leader")}` : "No leader has changed") };

/** @param {Partial<Key>} props */
export const Elect = ({ topic, partition }) => html`<${Action} ...${ELECTS} small=${partition !== undefined} title="Elect preferred leaders"
  label=${partition === undefined ? "Elect preferred leaders" : "Elect"} request=${() => ({ url: "cluster/elections", body: { topic, partition } })}>
  <p>The first replica of ${partition === undefined ? `each partition of ${topic ?? "all topics"}` : `${topic}-${partition}`} becomes its leader, if it is in sync. No data is copied or lost.</p>
<//>`;

/** @param {Key} props */
export const ForceElection = ({ topic, partition }) => html`<${Action} ...${ELECTS} small label="Force a leader" confirm=${nameOf({ topic, partition })}
  danger="Acknowledged records that this replica lacks are lost for good." request=${() => ({ url: "cluster/elections", body: { topic, partition, unclean: true } })}>
  <p>The most complete running replica becomes the leader, although it is out of sync. Starting the missing brokers is safer.</p>
<//>`;
