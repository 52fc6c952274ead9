// The list of MQTT bridges.
import { apiPath } from "../queues/management.js";
import { Empty, html, Loaded, Name, PagedTable, useApi } from "../ui/index.js";
import { Controls, Section, State } from "./common.js";

/** @import { Bridge } from "./edges.js" */

/** @param {Bridge} bridge */
function topicsOf(bridge) {
  const lines = [["in", bridge.in.join(", ")], ["out", bridge.out.join(", ")], ["local prefix", bridge.local_prefix], ["remote prefix", bridge.remote_prefix]];
  return lines.map(([label, text]) => text && html`<div><span class="muted small">${label}</span> <${Name} value=${text} /></div>`);
}

/** @type {import("../ui/index.js").Column<Bridge>[]} */
const COLUMNS = [
  { key: "name", label: "Bridge", sort: true, render: ({ name, remote }) => html`<${Name} value=${name} /><div class="muted small"><${Name} value=${remote} /></div>` },
  { key: "state", label: "State", sort: true, render: ({ state, reason }) => html`<${State} state=${state} reason=${reason} />` },
  { key: "topics", label: "Topics", wide: true, render: topicsOf },
  { key: "received", label: "Received", num: true, sort: true, wide: true },
  { key: "sent", label: "Sent", num: true, sort: true, wide: true },
  { key: "pending", label: "Pending", num: true, sort: true, wide: true },
  {
    key: "buttons", label: "",
    render: ({ name, state }) => html`<${Controls} noun="bridge" command="mqtt bridge" row=${{ name, state }} at=${["mqtt", "bridges", name]}
      definition=${["mqtt", "bridges", name]} danger="Messages that wait for the remote broker will not be sent." />`,
  },
];

export function BridgeList() {
  const empty = html`<${Empty} title="No MQTT bridges" command="millrace mqtt bridge create edge --remote mqtt://hub --out 'sensors/#'">
    A bridge exchanges messages with another MQTT broker.
  <//>`;
  /** @param {Bridge[]} rows */
  const list = (rows) => html`<${PagedTable} label="Bridges" rows=${rows} columns=${COLUMNS} sort="name" empty=${empty}
    rowKey=${(/** @type {Bridge} */ it) => it.name} />`;
  return html`<${Section} title="MQTT bridges"><${Loaded} result=${useApi(apiPath("mqtt", "bridges"))}>${list}<//><//>`;
}
