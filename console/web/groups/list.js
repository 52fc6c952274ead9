// All groups.
import { Empty, html, Name, Notice, Page, PagedTable, path, Segmented, useQuery } from "../ui/index.js";
import { age, State } from "./common.js";

const KINDS = [["", "All"], ["classic", "Classic"], ["consumer", "Consumer"], ["share", "Share"], ["streams", "Streams"]];

/** @type {import("../ui/index.js").Column<{name: string, state: string, seconds: number | null, coordinator: number}>[]} */
const COLUMNS = [
  { key: "name", label: "Group", sort: true, render: ({ name }) => html`<${Name} value=${name} href=${path`/groups/${name}`} />` },
  { key: "kind", label: "Type", sort: true, wide: true },
  { key: "state", label: "State", sort: true, render: ({ state }) => html`<${State} state=${state} />` },
  { key: "members", label: "Members", num: true, wide: true },
  { key: "lag", label: "Lag", num: true, sort: true },
  { key: "seconds", label: "Time behind", num: true, sort: true, wide: true, render: ({ seconds }) => age(seconds) },
  { key: "coordinator", label: "Coordinator", num: true, wide: true, render: ({ coordinator }) => `Broker ${coordinator}` },
];

/** @param {{unavailable: number[]}} page */
const missing = ({ unavailable }) =>
  unavailable.length > 0 &&
  html`<${Notice} tone="warn" title="Some groups may be missing">These brokers did not list their groups: ${unavailable.join(", ")}.<//>`;

export function GroupList() {
  const [{ kind = "" }, setQuery] = useQuery();
  const choose = (/** @type {string} */ chosen) => setQuery({ kind: chosen, page: null });
  const empty = html`<${Empty} title=${kind ? `No ${kind} groups` : "No groups yet"}>
    A group appears when a consumer joins it or commits an offset. Groups that ACLs hide from you are not listed.
  <//>`;
  return html`<${Page} title="Groups">
    <${PagedTable} label="Groups" url="groups" query=${{ kind }} columns=${COLUMNS} sort="name" empty=${empty} above=${missing}
      toolbar=${html`<${Segmented} label="Type" value=${kind} options=${KINDS} onChange=${choose} />`} />
  <//>`;
}
