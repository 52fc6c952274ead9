// The list of links, and the page of one link.
import { Action, Badge, Card, Empty, Facts, format, html, Loaded, Name, Notice, Page, PagedTable, path, Stats, Tabs, useApi } from "../ui/index.js";
import { Problem, Section, State } from "./common.js";

/**
 * @import { Column } from "../ui/index.js"
 * @typedef {{lag_records: number | null, lag_seconds: number | null}} Lag
 * @typedef {Lag & {link: string, source: string, source_cluster_id: string, topic_pattern: string | null, group_pattern: string | null,
 *   acls: boolean, throttle: number | null, paused: boolean, errors: string[], missing_users: string[], mirrors: number, promoted: number,
 *   groups: number, problems: number}} Link
 * @typedef {Lag & {topic: string, state: string, error: string | null, missed: string | null, cancelled_promotion: string | null,
 *   throttled_by_source: boolean, late_records: number}} Topic
 */

/** @param {Lag} lag */
const lagTime = ({ lag_seconds }) => format.duration(lag_seconds === null ? null : lag_seconds * 1000);

/** @param {{link: Link}} props */
const Health = ({ link: { paused, problems } }) =>
  problems && !paused ? html`<${Badge} tone="bad">${format.plural(problems, "problem")}<//>` : html`<${State} state=${paused ? "paused" : "running"} />`;

/** @type {Column<Link>[]} */
const LINK_COLUMNS = [
  { key: "link", label: "Link", render: ({ link }) => html`<${Name} value=${link} href=${path`/links/${link}`} />` },
  { key: "source", label: "Source", wide: true },
  { key: "state", label: "State", render: (link) => html`<${Health} link=${link} /><${Problem} text=${link.errors[0]} />` },
  { key: "mirrors", label: "Mirrors", num: true, wide: true },
  { key: "promoted", label: "Promoted", num: true, wide: true },
  { key: "lag_records", label: "Lag in records", num: true },
  { key: "lag_seconds", label: "Lag in time", num: true, wide: true, render: lagTime },
];

export const LinkList = () => html`<${Section} title="Links">
  <${PagedTable} label="Links" url="links" columns=${LINK_COLUMNS} rowKey=${(/** @type {Link} */ it) => it.link}
    empty=${html`<${Empty} title="No links" command="millrace link create old --source kafka1:9092">
      A link mirrors topics and group offsets from another Kafka or Millrace cluster.
    <//>`} />
<//>`;

/** @param {Topic} topic */
const problemsOf = ({ error, late_records, throttled_by_source, missed, cancelled_promotion }) => [
  error,
  late_records > 0 && `the source has ${format.plural(late_records, "more record")}`,
  throttled_by_source && "a quota at the source slows the link",
  missed,
  cancelled_promotion && `the last promotion was cancelled: ${cancelled_promotion}`,
];

/** @type {Column<Topic>[]} */
const TOPIC_COLUMNS = [
  { key: "topic", label: "Topic", sort: true, render: ({ topic, state }) => html`<${Name} value=${topic} href=${state !== "skipped" && path`/topics/${topic}`} />` },
  { key: "state", label: "State", sort: true, render: ({ state, error }) => html`<${State} state=${state} isFailing=${Boolean(error)} />` },
  { key: "lag_records", label: "Lag in records", num: true, sort: true },
  { key: "lag_seconds", label: "Lag in time", num: true, sort: true, wide: true, render: lagTime },
  { key: "problem", label: "Problem", sort: true, render: (topic) => problemsOf(topic).map((text) => html`<${Problem} text=${text} />`) },
];

/** @type {Column<{group: string, state: string, error: string | null, note: string | null}>[]} */
const GROUP_COLUMNS = [
  { key: "group", label: "Group", sort: true, render: ({ group }) => html`<${Name} value=${group} href=${path`/groups/${group}`} />` },
  { key: "state", label: "Offsets", sort: true, render: ({ state }) => html`<${State} state=${state} />` },
  { key: "problem", label: "Problem", sort: true, render: ({ error, note }) => html`<${Problem} text=${error ?? note} />` },
];

/** @param {{link: Link, tab?: string}} props */
function Pane({ link, tab }) {
  const url = path`links/${link.link}`;
  if (tab === "groups") {
    return html`<p class="muted small">This is the state at the last copy. Before you move a group, check it with <code>millrace link status</code>.</p>
      <${PagedTable} label="Groups" url=${`${url}/groups`} columns=${GROUP_COLUMNS} sort="problem" empty="No group offsets are being copied" />`;
  }
  if (tab !== "settings") return html`<${PagedTable} label="Topics" url=${`${url}/topics`} columns=${TOPIC_COLUMNS} sort="problem" empty="No topic matches" />`;
  return html`<${Card}><${Facts} items=${[
    ["Source cluster id", html`<${Name} value=${link.source_cluster_id} />`],
    ["Topics", html`<${Name} value=${link.topic_pattern ?? "All but internal ones"} />`],
    ["Groups", html`<${Name} value=${link.group_pattern ?? "All"} />`],
    ["ACLs and quotas", link.acls ? "Copied" : "Not copied"],
    ["Throttle for each broker", link.throttle ? format.byteRate(link.throttle) : "None"],
  ]} /><//>`;
}

/** @param {{link: Link, tab?: string}} props */
function LinkBody({ link, tab }) {
  const base = path`/links/${link.link}`;
  return html`
    ${link.errors.length > 0 && html`<${Notice} tone="bad" title="The link has errors, and retries by itself">
      ${link.errors.map((text) => html`<div><${Name} value=${text} /></div>`)}
    <//>`}
    ${link.missing_users.length > 0 && html`<${Notice} tone="warn" title="These users of the source do not exist here">
      <${Name} value=${link.missing_users.join(", ")} />
    <//>`}
    <${Stats} items=${[
      { label: "Mirrors", value: format.count(link.mirrors) },
      { label: "Promoted", value: format.count(link.promoted) },
      { label: "Lag in records", value: format.count(link.lag_records) },
      { label: "Lag in time", value: lagTime(link) },
    ]} />
    <${Tabs} tabs=${[{ label: "Topics", href: base }, { label: "Groups", href: `${base}/groups`, count: link.groups }, { label: "Settings", href: `${base}/settings` }]} />
    <${Pane} key=${tab ?? ""} link=${link} tab=${tab} />`;
}

/** @param {{name: string, tab?: string}} props */
export function LinkPage({ name, tab }) {
  /** @type {import("../ui/index.js").Result<Link>} */
  const result = useApi(path`links/${name}`);
  const link = result.data;
  const [label, verb] = link?.paused ? ["Resume", "resume"] : ["Pause", "pause"];
  return html`<${Page} title=${name} crumbs=${[["Links", "/links"]]} badges=${link && html`<${Health} link=${link} />`}
    subtitle=${link && html`Mirrors from <${Name} value=${link.source} />`}
    actions=${link && html`<${Action} label=${label} title=${`${label} link`} done=${`The link is ${verb}d`} request=${() => ({ url: path`links/${name}/${verb}` })} />`}>
    <${Loaded} result=${result}>${() => html`<${LinkBody} link=${link} tab=${tab} />`}<//>
  <//>`;
}
