// The list of shovels.
import { DEFAULT_VHOST, hrefOf } from "../queues/common.js";
import { apiPath } from "../queues/management.js";
import { Empty, html, Loaded, Name, PagedTable, useApi } from "../ui/index.js";
import { Controls, Section, State } from "./common.js";
import { endOf } from "./edges.js";

/** @import { Shovel } from "./edges.js" */

/** @param {{shovel: Shovel, side: "src" | "dest"}} props */
function End({ shovel, side }) {
  const { kind, name, key, vhost, place } = endOf(shovel, side);
  return html`<${Name} value=${name} href=${vhost && name && hrefOf(kind, { vhost, name })} /> <span class="muted small">${kind}</span>
    ${key && html`<div class="muted small">key <${Name} value=${key} /></div>`}
    <div class="muted small"><${Name} value=${place} /></div>`;
}

/** @type {import("../ui/index.js").Column<Shovel>[]} */
const COLUMNS = [
  {
    key: "name", label: "Shovel", sort: true,
    render: ({ name, vhost }) => html`<${Name} value=${name} />${vhost !== DEFAULT_VHOST && html`<div class="muted small">in <${Name} value=${vhost} /></div>`}`,
  },
  { key: "state", label: "State", sort: true, render: ({ state, reason }) => html`<${State} state=${state} reason=${reason} />` },
  { key: "src_uri", label: "From", wide: true, render: (it) => html`<${End} shovel=${it} side="src" />` },
  { key: "dest_uri", label: "To", wide: true, render: (it) => html`<${End} shovel=${it} side="dest" />` },
  { key: "forwarded", label: "Forwarded", num: true, sort: true, wide: true },
  { key: "pending", label: "Pending", num: true, sort: true, wide: true },
  {
    key: "buttons", label: "",
    render: (it) => html`<${Controls} noun="shovel" command="shovel" row=${it} at=${["shovels", "vhost", it.vhost, it.name]}
      definition=${["parameters", "shovel", it.vhost, it.name]} danger="The shovel stops moving messages, and its definition and passwords are deleted." />`,
  },
];

export function ShovelList() {
  const empty = html`<${Empty} title="No shovels" command="millrace shovel create move --from amqp://rabbit --from-queue orders --to-queue orders">
    A shovel moves messages to or from another AMQP broker.
  <//>`;
  /** @param {Shovel[]} rows */
  const list = (rows) => html`<${PagedTable} label="Shovels" rows=${rows} columns=${COLUMNS} sort="name" empty=${empty}
    rowKey=${(/** @type {Shovel} */ it) => JSON.stringify([it.vhost, it.name])} />`;
  return html`<${Section} title="Shovels"><${Loaded} result=${useApi(apiPath("shovels"))}>${list}<//><//>`;
}
