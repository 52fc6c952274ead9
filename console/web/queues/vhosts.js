// Virtual hosts.
import { Action, Field, html, Loaded, Name, navigate, PagedTable, useApi, useQuery, withQuery } from "../ui/index.js";
import { Section } from "./common.js";
import { Export, Import } from "./definitions.js";
import { apiPath, commandOf } from "./management.js";

/** @typedef {{name: string, description: string, tags: string[], default_queue_type: string}} Vhost */

/** Without `vhost`, it adds one. @param {{vhost?: Vhost, existing?: Vhost[]}} props */
function SaveVhost({ vhost, existing }) {
  /** @param {import("../ui/index.js").Values} values */
  const request = ({ name, description, tags, default_queue_type }) => {
    if (existing?.some((it) => it.name === name)) throw new Error("A virtual host with this name exists. Edit it instead.");
    if (!name) return null;
    const command = commandOf(vhost ? "vhost set" : "vhost create", { description, "default-queue-type": default_queue_type }, name);
    return { method: "PUT", url: apiPath("vhosts", name), body: { description, tags, default_queue_type }, command };
  };
  return html`<${Action} label=${vhost ? "Edit" : "Add virtual host"} title=${vhost && "Edit virtual host"} submit="Save" small=${Boolean(vhost)}
    kind=${vhost ? "" : "primary"} done="Virtual host saved" request=${request} initial=${vhost ?? { default_queue_type: "classic" }}>
    <${Field} name="name" label="Name" required readonly=${Boolean(vhost)} />
    <${Field} name="description" label="Description" />
    <${Field} name="default_queue_type" label="Default queue type" type="select" options=${["classic", "quorum", "stream"]} />
  <//>`;
}

/** @type {import("../ui/index.js").Column<Vhost>[]} */
const COLUMNS = [
  { key: "name", label: "Virtual host", sort: true, render: ({ name }) => html`<${Name} value=${name} href=${withQuery("/queues", { vhost: name })} />` },
  { key: "description", label: "Description", wide: true, render: ({ description }) => html`<${Name} value=${description || null} />` },
  { key: "default_queue_type", label: "Default queue type", wide: true },
  { key: "messages_ready", label: "Ready", num: true, sort: true },
  { key: "messages_unacknowledged", label: "Unacked", num: true, sort: true, wide: true },
  {
    key: "buttons", label: "",
    render: (vhost) => html`<${SaveVhost} vhost=${vhost} />
      <${Action} small label="Delete" title="Delete virtual host" done="Virtual host deleted" confirm=${vhost.name}
        danger="This deletes all its queues with their messages, and its exchanges, bindings and policies."
        request=${() => ({ method: "DELETE", url: apiPath("vhosts", vhost.name), command: commandOf("vhost delete", {}, vhost.name) })}
        onDone=${() => navigate("/vhosts")} />`,
  },
];

export function VhostList() {
  const [{ vhost }] = useQuery();
  const result = useApi(apiPath("vhosts"));
  /** @param {Vhost[]} all */
  const list = (all) => html`<${PagedTable} label="Virtual hosts" rows=${all.filter(({ name }) => !vhost || name === vhost)} columns=${COLUMNS}
    sort="name" rowKey=${(/** @type {Vhost} */ it) => it.name} empty="No virtual hosts" />`;
  return html`<${Section} title="Virtual hosts"
    actions=${() => html`<${Export} vhost=${vhost} /><${Import} vhost=${vhost} /><${SaveVhost} existing=${result.data} />`}>
    ${() => html`<${Loaded} result=${result}>${list}<//>`}
  <//>`;
}
