// The settings of one broker, which can be changed for it or for all brokers.
import { withoutUnit, withUnit } from "../topics/values.js";
import { Action, Badge, Field, html, Loaded, Name, PagedTable, path, useApi, useQuery } from "../ui/index.js";
import { ClusterPage } from "./parts.js";

/** @typedef {{name: string, value: string | null, source: keyof typeof SOURCES, read_only: boolean, sensitive: boolean, description: string}} Setting */

const SOURCES = { broker: "This broker", cluster: "All brokers", startup: "Set at startup", default: "Default" };

/** @param {Setting} setting @param {string} broker */
function buttons({ name, value, source, read_only, sensitive }, broker) {
  if (read_only) return html`<span class="muted small" title="Brokers read this setting only at startup">Read-only</span>`;
  // The dialog would show the secret in its command.
  if (sensitive) return null;
  const [url, scope] = [path`cluster/settings/${name}`, source === "broker" ? broker : ""];
  const danger = /^log\.(retention\.|cleanup\.policy)/.test(name) ? "This can delete messages of topics that have no value of their own." : undefined;
  /** @param {import("../ui/index.js").Values} values */
  const request = (values) => ({ method: "PUT", url, query: { broker: values.scope }, body: { value: withoutUnit(name, values.value) } });
  return html`
    ${(source === "broker" || source === "cluster") && html`<${Action} small kind="" label="Reset" title=${`Reset ${name}`} danger=${danger}
      done="Setting reset" request=${() => ({ method: "DELETE", url, query: { broker: scope } })} />`}
    <${Action} small kind="" label="Change" title=${`Change ${name}`} danger=${danger} done="Setting changed" request=${request}
      initial=${{ value: value ?? "", scope }}>
      <${Field} name="value" label="Value" hint="Times and sizes can have units, such as 7d or 1GiB." />
      <${Field} name="scope" label="Applies to" type="select" options=${[["", "All brokers"], [broker, `Broker ${broker}`]]}
        hint="A broker's own value takes precedence over the one for all brokers." />
    <//>`;
}

/** @param {Setting} setting */
const shownValue = ({ name, value, sensitive }) =>
  sensitive ? html`<i class="muted">Hidden</i>` : html`<${Name} value=${value} /><p class="muted small">${withUnit(name, value)}</p>`;

/** @param {{brokers: {id: number, state: string}[]}} props */
function SettingList({ brokers }) {
  // Not the node that responds, which changes with each request behind a load balancer.
  const first = brokers.find(({ state }) => state === "serves") ?? brokers[0];
  const [{ broker = String(first.id) }, setQuery] = useQuery();
  const result = useApi("cluster/settings", { broker });
  /** @type {import("../ui/index.js").Column<Setting>[]} */
  const columns = [
    { key: "name", label: "Setting", render: (it) => html`<div class="setting-name"><b>${it.name}</b><p class="muted small">${it.description}</p></div>` },
    { key: "value", label: "Value", render: shownValue },
    { key: "source", label: "Source", wide: true, render: ({ source }) => html`<${Badge} tone=${source !== "default" && "info"}>${SOURCES[source]}<//>` },
    { key: "buttons", label: "", render: (it) => buttons(it, broker) },
  ];
  return html`<div class="row fields toolbar">
      <${Field} type="select" label="Broker" value=${broker} options=${brokers.map(({ id }) => [String(id), `Broker ${id}`])}
        onChange=${(/** @type {string} */ chosen) => setQuery({ broker: chosen })} />
    </div>
    <${Loaded} result=${result}>
      ${() => html`<${PagedTable} label="Settings" rows=${result.data.items} columns=${columns} rowKey=${(/** @type {Setting} */ it) => it.name} />`}
    <//>`;
}

export function Settings() {
  const result = useApi("cluster/brokers", { page_size: 500 }, { every: 0 });
  return html`<${ClusterPage}><${Loaded} result=${result}>${() => html`<${SettingList} brokers=${result.data.items} />`}<//><//>`;
}
