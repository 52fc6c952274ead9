// The channels of AMQP connections.
import { Button, format, html, Loaded, Notice, PagedTable, useApi, useQuery } from "../ui/index.js";
import { Section } from "./common.js";
import { apiPath } from "./management.js";

/** The largest page of the management API. */
const CHANNELS_MAX = 500;

/** @type {import("../ui/index.js").Column<{confirm: boolean, transactional: boolean, prefetch_count: number}>[]} */
const COLUMNS = [
  { key: "name", label: "Channel", sort: true },
  { key: "vhost", label: "Virtual host", sort: true, wide: true },
  { key: "user", label: "User", sort: true, wide: true },
  { key: "mode", label: "Mode", wide: true, render: (it) => (it.confirm ? "Confirms" : it.transactional ? "Transactions" : "–") },
  { key: "consumer_count", label: "Consumers", num: true, sort: true, wide: true },
  { key: "prefetch_count", label: "Prefetch", num: true, sort: true, wide: true, render: (it) => it.prefetch_count || "No limit" },
  { key: "messages_unacknowledged", label: "Unacked", num: true, sort: true },
  { key: "messages_unconfirmed", label: "Unconfirmed", num: true, sort: true, wide: true },
];

/** A listener for both IP families reports IPv4 addresses in their IPv6 form. @param {{name: string}} channel */
const withPlainAddresses = (channel) => ({ ...channel, name: channel.name.replace(/\[::ffff:([\d.]+)\]/g, "$1") });

export function ChannelList() {
  const [{ vhost, q }] = useQuery();
  // The broker filters by IP address, and the table by the whole text.
  const name = /^(\d+\.[\d.]+|\[[\da-f:]+)/.exec(q ?? "")?.[0];
  const query = { name, page: 1, page_size: CHANNELS_MAX, sort: "messages_unacknowledged", sort_reverse: true };
  const result = useApi(vhost ? apiPath("vhosts", vhost, "channels") : apiPath("channels"), query, { keep: true });
  /** @param {{items: {name: string}[], filtered_count: number}} page */
  const list = ({ items, filtered_count }) => html`
    ${filtered_count > CHANNELS_MAX && html`<${Notice}>
      These are the ${CHANNELS_MAX} of ${format.count(filtered_count)} channels with the most unacknowledged messages. Filter by address to find others.
    <//>`}
    <${PagedTable} label="Channels" rows=${items.map(withPlainAddresses)} columns=${COLUMNS} sort="-messages_unacknowledged" empty="No open channels" />`;
  return html`<${Section} title="Channels" actions=${() => html`<${Button} href="/cluster/connections?protocol=amqp">Connections<//>`}>
    ${() => html`<${Loaded} result=${result}>${list}<//>`}
  <//>`;
}
