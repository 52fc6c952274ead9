// The certificates of all nodes, with the first to expire at the top.
import { Badge, Empty, Facts, format, html, Name, Notice, PagedTable } from "../ui/index.js";
import { missingNodes, Section } from "./common.js";

/**
 * @typedef {{subject: string, issuer: string, hosts: string[], valid_from_ms: number, expires_ms: number, fingerprint: string, roles: string[],
 *   listeners: string[], nodes: number[]}} Certificate
 */

const WARNING_DAYS = 30;
/** @type {Record<string, string>} */
const ROLES = { server: "server", chain: "issuer", trusted: "trust store" };

/** @param {Certificate} certificate */
const daysLeft = ({ expires_ms }) => Math.floor((expires_ms - Date.now()) / 86_400_000);

/** @param {Certificate} certificate */
function expiry(certificate) {
  const days = daysLeft(certificate);
  const text = days < 0 ? "Expired" : days < 1 ? format.ago(certificate.expires_ms) : `in ${format.plural(days, "day")}`;
  return html`<${Badge} tone=${days < 7 ? "bad" : days < WARNING_DAYS ? "warn" : "ok"}>${text}<//>`;
}

/** @type {import("../ui/index.js").Column<Certificate>[]} */
const COLUMNS = [
  { key: "subject", label: "Subject", sort: true },
  { key: "roles", label: "Use", wide: true, render: ({ roles }) => roles.map((role) => ROLES[role]).join(", ") },
  { key: "hosts", label: "Valid for", wide: true, render: ({ hosts }) => html`<${Name} value=${hosts.join(", ") || null} />` },
  { key: "nodes", label: "Nodes", render: ({ nodes }) => nodes.join(", ") },
  { key: "expires_ms", label: "Expires", sort: true, render: expiry },
];

/** @param {Certificate} certificate */
function details({ issuer, listeners, valid_from_ms, expires_ms, fingerprint }) {
  const dates = [["Valid from", format.time(valid_from_ms)], ["Valid until", format.time(expires_ms)]];
  const facts = [["Issuer", issuer], ["Listeners", listeners.join(", ")], ...dates, ["SHA-256", fingerprint]];
  return html`<${Facts} items=${facts.map(([label, value]) => [label, html`<${Name} value=${value} />`])} />`;
}

/** @param {{items: Certificate[]} & Parameters<typeof missingNodes>[0]} page */
const warnings = (page) => html`${missingNodes(page)}
  ${page.items.some((it) => daysLeft(it) < WARNING_DAYS) && html`<${Notice} tone="warn" title="A certificate needs renewal">
    Replace its file on each node. The broker loads it within seconds, and connections stay open.
  <//>`}`;

export function Certificates() {
  const empty = html`<${Empty} title="No listener uses TLS" command="millrace security init localhost">
    This command creates certificates and settings for a new broker.
  <//>`;
  return html`<${Section}>
    <${PagedTable} label="Certificates" url="security/certificates" columns=${COLUMNS} sort="expires_ms" every=${15_000} expand=${details}
      rowKey=${(/** @type {Certificate} */ { fingerprint }) => fingerprint} above=${warnings} empty=${empty} />
  <//>`;
}
