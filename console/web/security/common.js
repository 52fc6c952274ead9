// What the security screens share.
import { Field, html, Name, Notice, Page, Tabs, useApi } from "../ui/index.js";

/** @import { Content, Result, Values } from "../ui/index.js" */
/** @typedef {{authorizer: boolean, kinds: {kind: string, operations: string[]}[]}} Setup */
/** @typedef {{kind: string, name: string, vhost: string | null, prefix?: boolean}} Resource */
/** @typedef {Resource & {user: string, host: string, operation: string}} Access */
/** @typedef {Access & {permission: string, stored: Record<string, string>}} Acl */

const TABS = [
  { label: "Users", href: "/security" },
  { label: "ACLs", href: "/security/acls" },
  { label: "Check access", href: "/security/explain" },
  { label: "Routes", href: "/security/routes" },
  { label: "Certificates", href: "/security/certificates" },
  { label: "Quotas", href: "/security/quotas" },
  { label: "Audit log", href: "/security/audit" },
];

/** @param {{actions?: Content, children: Content}} props */
export const Section = ({ actions, children }) => html`<${Page} title="Security" actions=${actions}><${Tabs} tabs=${TABS} />${children}<//>`;

export const AclsOff = () => html`<${Notice} tone="warn" title="ACLs are turned off">
  Every client may do everything. To turn them on, set <code>authorizer.class.name</code> and <code>super.users</code> on every node.
<//>`;

/** @returns {Result<Setup>} */
export const useSetup = () => useApi("security", {}, { every: 0 });

/** @param {Setup} setup @param {string} kind */
export const operationsOf = (setup, kind) => setup.kinds.find((it) => it.kind === kind)?.operations ?? [];

/** @param {string} kind */
export const kindLabel = (kind) => kind.replace("-", " ").replace("mqtt", "MQTT");

/** @param {unknown} value */
export const strong = (value) => html`<strong><${Name} value=${value} /></strong>`;

/** @param {Resource} resource @param {boolean} [isPattern] whether * stands for all, as it does in a rule */
export function describe({ kind, name, vhost, prefix }, isPattern) {
  if (kind === "cluster" && name === "kafka-cluster") return "the cluster";
  const place = vhost != null && (isPattern && vhost === "*" ? " in every vhost" : html` in vhost <${Name} value=${vhost} />`);
  if (prefix) return html`every ${kindLabel(kind)} starting with ${strong(name)}${place}`;
  return isPattern && name === "*" ? html`every ${kindLabel(kind)}${place}` : html`${kindLabel(kind)} ${strong(name)}${place}`;
}

/** @param {{setup: Setup, values: Values, placeholder?: string}} props */
export const ResourceFields = ({ setup, values: { kind }, placeholder }) => html`
  <${Field} name="kind" label="Resource" type="select" options=${setup.kinds.map((it) => [it.kind, kindLabel(it.kind)])} />
  ${kind !== "cluster" && html`<${Field} name="name" label="Name" required placeholder=${placeholder} />`}
  ${["queue", "exchange"].includes(kind) && html`<${Field} name="vhost" label="Virtual host" placeholder="/" />`}`;

/** @param {{unavailable: {node: number, reason: string}[]}} reply */
export const missingNodes = ({ unavailable }) =>
  unavailable.length > 0 &&
  html`<${Notice} tone="warn" title="Some nodes are missing from this list">
    ${unavailable.map(({ node, reason }) => html`<p>Node ${node}: <${Name} value=${reason} /></p>`)}
  <//>`;
