// Bindings, dead-letter targets, feeds, schedules and bridges, each with the user whose rights it has.
import { Badge, Empty, format, html, Name, Notice, PagedTable } from "../ui/index.js";
import { Section } from "./common.js";

/**
 * @typedef {{kind: string, vhost: string | null, from: string, to: string, key: string | null, owners: string[], paused: string | null,
 *   publishers_need: string | null}} Route
 */

/** @param {Route} route */
function state({ paused, publishers_need }) {
  if (paused) return html`<${Badge} tone="warn">Paused<//> <${Name} value=${paused} />`;
  return html`<${Badge} tone="ok">Active<//>${publishers_need && html` Each publisher needs write on topic <${Name} value=${publishers_need} />`}`;
}

/** @type {import("../ui/index.js").Column<Route>[]} */
const COLUMNS = [
  { key: "kind", label: "Route" },
  { key: "vhost", label: "Vhost", wide: true },
  { key: "from", label: "From" },
  { key: "to", label: "To" },
  { key: "key", label: "Key", wide: true },
  { key: "owners", label: "Owners", render: (route) => route.owners.join(", ") },
  { key: "paused", label: "State", render: state },
];

/** @param {{left_out: number}} page */
const limit = ({ left_out }) => left_out > 0 && html`<${Notice} title=${`${format.plural(left_out, "more route")} not listed`}>
  Search for a name or an owner to see them.
<//>`;

export function Routes() {
  const empty = html`<${Empty} title="No routes" command="millrace acl routes">
    A binding, a dead-letter target, a feed, a schedule or a bridge acts with the rights of the user who made it.
  <//>`;
  return html`<${Section}>
    <${PagedTable} label="Routes" url="security/routes" columns=${COLUMNS} every=${15_000} above=${limit} empty=${empty} />
  <//>`;
}
