// Policies and operator policies.
import { Action, Empty, Field, html, Loaded, Name, PagedTable, Segmented, useApi, useQuery, visible } from "../ui/index.js";
import { pairsOf, Section, tableOf, textOf } from "./common.js";
import { apiPath, commandOf } from "./management.js";

/** @typedef {import("./common.js").Named & {pattern: string, "apply-to": string, priority: number, definition: Record<string, unknown>}} Policy */

const SCOPES = ["queues", "classic_queues", "quorum_queues", "streams", "exchanges", "all"];
const KEYS = [
  "message-ttl", "expires", "max-length", "max-length-bytes", "overflow", "delivery-limit", "dead-letter-exchange", "dead-letter-routing-key",
  "alternate-exchange",
];

/** @param {string} collection @param {string} vhost */
const optionsOf = (collection, vhost) => ({ operator: collection !== "policies", vhost });

/** Without `policy`, it adds one. @param {{collection: string, vhost: string, policy?: Policy, existing?: Policy[]}} props */
function SavePolicy({ collection, vhost, policy, existing }) {
  /** @param {import("../ui/index.js").Values} values */
  const request = ({ name, pattern = "", "apply-to": scope, priority, pairs }) => {
    const definition = tableOf(pairs);
    if (existing?.some((it) => it.vhost === vhost && it.name === name)) throw new Error("A policy with this name exists. Edit it instead.");
    if (Object.values(definition).some((it) => typeof it === "number" && it > Number.MAX_SAFE_INTEGER)) {
      throw new Error("A browser would round a number in this definition. Use the management API.");
    }
    if (!name) return null;
    const fields = { "apply-to": scope, priority: Number(priority) };
    const command = commandOf("policy set", { ...optionsOf(collection, vhost), ...fields }, name, pattern, ...pairsOf(definition).map((pair) => pair.join("=")));
    return { method: "PUT", url: apiPath(collection, vhost, name), body: { pattern, ...fields, definition }, command };
  };
  return html`<${Action} label=${policy ? "Edit" : "Add policy"} title=${policy && "Edit policy"} submit="Save" small=${Boolean(policy)}
    kind=${policy ? "" : "primary"} done="Policy saved" request=${request}
    initial=${{ "apply-to": "queues", priority: 0, ...policy, pairs: pairsOf(policy?.definition) }}
    danger="The policy applies to existing queues at once. A limit, a TTL or an expiry can delete their messages.">
    <${Field} name="name" label="Name" required readonly=${Boolean(policy)} hint=${`In the virtual host ${visible(vhost)}`} />
    <${Field} name="pattern" label="Pattern" required=${!policy} hint="A regular expression for names, such as ^orders" />
    <div class="row fields">
      <${Field} name="apply-to" label="Applies to" type="select" options=${SCOPES} />
      <${Field} name="priority" label="Priority" type="number" required />
    </div>
    <${Field} name="pairs" label="Definition" type="pairs" options=${KEYS} />
  <//>`;
}

/** @param {string} collection @returns {import("../ui/index.js").Column<Policy>[]} */
const columns = (collection) => [
  { key: "name", label: "Policy", sort: true },
  { key: "vhost", label: "Virtual host", sort: true, wide: true },
  { key: "pattern", label: "Pattern" },
  { key: "apply-to", label: "Applies to", wide: true },
  { key: "priority", label: "Priority", num: true, sort: true, wide: true },
  {
    key: "keys", label: "Definition", wide: true,
    render: ({ definition }) => Object.entries(definition).map(([key, value]) => html`<div><${Name} value=${`${key}: ${textOf(value)}`} /></div>`),
  },
  {
    key: "buttons", label: "",
    render: (policy) => html`<${SavePolicy} collection=${collection} vhost=${policy.vhost} policy=${policy} />
      <${Action} small label="Delete" title=${`Delete the policy ${visible(policy.name)}`} done="Policy deleted"
        danger="Its queues and exchanges get the matching policy with the next priority, if there is one."
        request=${() => ({
          method: "DELETE", url: apiPath(collection, policy.vhost, policy.name), command: commandOf("policy delete", optionsOf(collection, policy.vhost), policy.name),
        })} />`,
  },
];

export function PolicyList() {
  const [{ vhost, kind = "" }, setQuery] = useQuery();
  const collection = kind === "operator" ? "operator-policies" : "policies";
  const result = useApi(apiPath(collection, vhost));
  const toolbar = html`<${Segmented} label="Kind" value=${kind} options=${[["", "Policies"], ["operator", "Operator policies"]]}
    onChange=${(/** @type {string} */ chosen) => setQuery({ kind: chosen, page: null })} />`;
  const empty = html`<${Empty} title="No policies">A policy gives settings to all queues or exchanges whose names match its pattern.<//>`;
  const list = () => html`<${PagedTable} label="Policies" rows=${result.data} columns=${columns(collection)} sort="-priority" toolbar=${toolbar}
    rowKey=${(/** @type {Policy} */ it) => JSON.stringify([it.vhost, it.name])} empty=${empty} />`;
  return html`<${Section} title="Policies"
    actions=${(/** @type {string} */ current) => html`<${SavePolicy} collection=${collection} vhost=${current} existing=${result.data} />`}>
    ${() => html`<${Loaded} result=${result}>${list}<//>`}
  <//>`;
}
