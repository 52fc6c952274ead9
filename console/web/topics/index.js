// The list of topics, and the page of one topic.
import { Messages } from "../messages/browser.js";
import { Scheduled } from "../messages/scheduled.js";
import { Badge, Empty, Field, format, html, Loaded, Name, Page, PagedTable, path, Stats, Tabs, useApi, useQuery } from "../ui/index.js";
import { CreateTopic, DeleteTopic, Purge } from "./actions.js";
import { Partitions } from "./partitions.js";
import { Settings } from "./settings.js";

/**
 * @import { Column } from "../ui/index.js"
 * @typedef {{bytes: number, disk_bytes: number, records: number, records_in: number, bytes_in: number, bytes_out: number}} Traffic
 * @typedef {Traffic & {name: string, internal: boolean, partitions: number, replication_factor: number, under_replicated: number,
 *   offline: number, link: string | null, settings?: Record<string, string> | null}} Topic
 * @typedef {{group: string, kind: string, lag: number}} GroupLag
 */

/** @param {{topic: Topic}} props */
function Health({ topic: { name, offline, under_replicated } }) {
  if (!offline && !under_replicated) return html`<${Badge} tone="ok">Healthy<//>`;
  return html`<a href=${path`/topics/${name}/partitions?unhealthy=1`}>
    <${Badge} tone=${offline ? "bad" : "warn"}>${format.count(offline || under_replicated)} ${offline ? "offline" : "under-replicated"}<//>
  </a>`;
}

/** @param {{link: string | null}} props */
const Mirror = ({ link }) => link && html`<a href=${path`/links/${link}`}><${Badge} tone="info" title=${`A read-only mirror of the link ${link}`}>Mirror<//></a>`;

/** @type {Column<Topic & {groups: number, slowest_group: GroupLag | null}>[]} */
const COLUMNS = [
  { key: "name", label: "Topic", sort: true, render: ({ name, link }) => html`<${Name} value=${name} href=${path`/topics/${name}`} /> <${Mirror} link=${link} />` },
  { key: "health", label: "Health", sort: true, render: (topic) => html`<${Health} topic=${topic} />` },
  { key: "partitions", label: "Partitions", num: true, sort: true, wide: true },
  { key: "replication_factor", label: "Replicas", num: true, sort: true, wide: true },
  { key: "records", label: "Messages", num: true, sort: true, wide: true },
  { key: "bytes", label: "Size", num: true, sort: true, render: (it) => format.bytes(it.bytes) },
  { key: "records_in", label: "Messages in", num: true, sort: true, wide: true, render: (it) => format.rate(it.records_in) },
  { key: "bytes_in", label: "In", num: true, sort: true, wide: true, render: (it) => format.byteRate(it.bytes_in) },
  { key: "bytes_out", label: "Out", num: true, sort: true, wide: true, render: (it) => format.byteRate(it.bytes_out) },
  { key: "groups", label: "Groups", num: true, wide: true },
  {
    key: "lag", label: "Max lag", num: true,
    render: ({ name, slowest_group }) => (slowest_group ? html`<a href=${path`/topics/${name}/groups`}>${format.count(slowest_group.lag)}</a>` : "–"),
  },
];

function TopicList() {
  const [query, setQuery] = useQuery();
  const internal = Boolean(query.internal);
  const toolbar = html`<${Field} type="checkbox" label="Show internal topics" value=${internal}
    onChange=${() => setQuery({ internal: internal ? null : 1, page: null })} />`;
  const empty = html`<${Empty} title="No topics yet">A topic stores the messages that producers write. Create one here, or from any Kafka client.<//>`;
  return html`<${Page} title="Topics" actions=${html`<${CreateTopic} />`}>
    <${PagedTable} label="Topics" url="topics" query=${{ internal: internal || null }} columns=${COLUMNS} sort="name"
      rowKey=${(/** @type {Topic} */ it) => it.name} toolbar=${toolbar} empty=${empty} />
  <//>`;
}

/** @type {Column<GroupLag>[]} */
const GROUP_COLUMNS = [
  { key: "group", label: "Group", sort: true, render: ({ group }) => html`<${Name} value=${group} href=${path`/groups/${group}`} />` },
  { key: "kind", label: "Type" },
  { key: "lag", label: "Lag", num: true, sort: true },
];

/** @param {{topic: Topic}} props */
const Groups = ({ topic }) => html`<${PagedTable} label="Groups" url=${path`topics/${topic.name}/groups`} columns=${GROUP_COLUMNS} sort="-lag"
  empty=${html`<${Empty} title="No group reads this topic">A group appears here once it has committed an offset.<//>`} />`;

const TABS = new Map(Object.entries({ messages: Messages, partitions: Partitions, groups: Groups, settings: Settings, scheduled: Scheduled }));

/** @param {{topic: Topic}} props */
function Figures({ topic }) {
  const [policy, retention] = [topic.settings?.["cleanup.policy"], Number(topic.settings?.["retention.ms"])];
  const isUnlimited = retention < 0 || !policy?.includes("delete");
  return html`<div class="topic-figures"><${Stats} items=${[
    { label: policy?.includes("compact") ? "Offsets" : "Messages", value: format.count(topic.records) },
    { label: "Size", value: format.bytes(topic.bytes) },
    { label: "In", value: format.byteRate(topic.bytes_in) },
    { label: "Out", value: format.byteRate(topic.bytes_out) },
    { label: "Replicas", value: topic.replication_factor },
    topic.settings && { label: "Retention", value: isUnlimited ? "No limit" : format.duration(retention) },
  ]} /></div>`;
}

/** @param {{name: string, tab?: string}} props */
function TopicPage({ name, tab = "messages" }) {
  /** @type {import("../ui/index.js").Result<Topic>} */
  const result = useApi(path`topics/${name}`);
  const [topic, base, Tab] = [result.data, path`/topics/${name}`, TABS.get(tab)];
  const [target, exchange] = [topic?.settings?.["millrace.deliver.to"], topic?.settings?.["millrace.deliver.to.exchange"]];
  const badges = topic && html`<${Health} topic=${topic} /><${Mirror} link=${topic.link} />${topic.internal && html`<${Badge}>Internal<//>`}
    ${topic.settings?.["cleanup.policy"]?.includes("compact") && html`<${Badge} tone="info">Compacted<//>`}`;
  const subtitle = target ? html`Delivers to the topic <${Name} value=${target} href=${path`/topics/${target}`} />`
    : exchange && html`Delivers to the exchange <${Name} value=${exchange} />`;
  const tabs = [
    { label: "Messages", href: base },
    (subtitle || tab === "scheduled" || !topic?.settings) && { label: "Scheduled", href: `${base}/scheduled` },
    { label: "Partitions", href: `${base}/partitions`, count: topic?.partitions },
    { label: "Groups", href: `${base}/groups` },
    { label: "Settings", href: `${base}/settings` },
  ];
  return html`<${Page} title=${name} crumbs=${[["Topics", "/topics"]]} badges=${badges} subtitle=${subtitle}
    actions=${topic && html`${!topic.link && html`<${Purge} topic=${topic} />`}<${DeleteTopic} topic=${topic} />`}>
    <${Loaded} result=${result}>
      ${() => html`<${Figures} topic=${topic} /><${Tabs} tabs=${tabs} />
        ${Tab ? html`<${Tab} key=${name} topic=${topic} />` : html`<${Empty} title="This page does not exist" />`}`}
    <//>
  <//>`;
}

export const routes = { "/topics": TopicList, "/topics/:name": TopicPage, "/topics/:name/:tab": TopicPage };
