// The partitions, members and topology of a group.
import { Badge, Empty, Facts, format, html, Name, PagedTable, path, Table, withQuery } from "../ui/index.js";
import { age, topicLink } from "./common.js";

/** @import { Column } from "../ui/index.js" */
/** @import { Offset, Subtopology, Summary } from "./common.js" */
/** @typedef {{topic: string, partition: number, committed: Offset, seconds: number | null, readers: number, member: string, client: string}} Partition */
/**
 * @typedef {{id: string, instance: string | null, host: string, protocol: string, reconciling: boolean, partitions: number,
 *   assignment: {topic: string, partitions: number[]}[], tasks: Record<string, string[]>}} Member
 */

const TASKS = [["active", "Active tasks"], ["standby", "Standby tasks"], ["warmup", "Warm-up tasks"]];

/** @param {Partition} row */
function offsetLink({ topic, partition, committed }) {
  const href = withQuery(path`/topics/${topic}`, { partition, from: committed });
  return committed == null ? "–" : html`<a href=${href} title="Show the messages from here">${format.count(committed)}</a>`;
}

/** @param {{group: Summary}} props */
export function Partitions({ group: { name, kind } }) {
  /** @param {Partition} row */
  const reader = ({ readers, member, client }) =>
    readers > 1 ? format.plural(readers, "member") : html`<${Name} value=${client} href=${withQuery(path`/groups/${name}/members`, { q: member })} />`;
  /** @type {Column<Partition>[]} */
  const columns = [
    { key: "topic", label: "Topic", sort: true, render: ({ topic }) => topicLink(topic) },
    { key: "partition", label: "Partition", num: true },
    { key: "committed", label: kind === "share" ? "Start offset" : "Committed", num: true, wide: true, render: offsetLink },
    { key: "end", label: "End", num: true, wide: true },
    { key: "lag", label: "Lag", num: true, sort: true },
    { key: "seconds", label: "Time behind", num: true, wide: true, render: ({ seconds }) => age(seconds) },
    { key: "client", label: "Read by", wide: true, render: reader },
  ];
  return html`<${PagedTable} label="Partitions" url="group/partitions" query=${{ name }} columns=${columns} sort="topic"
    empty="The group has no offsets or assigned partitions" />`;
}

/** Sorted numbers, such as "0–3, 7". @param {number[]} numbers */
function ranges(numbers) {
  const ends = numbers.filter((number, at) => numbers[at + 1] !== number + 1);
  const starts = numbers.filter((number, at) => numbers[at - 1] !== number - 1);
  return starts.map((start, at) => (start === ends[at] ? start : `${start}–${ends[at]}`)).join(", ");
}

/** @param {Member} member */
function assigned({ assignment, partitions, reconciling, tasks }) {
  const omitted = assignment.reduce((left, topic) => left - topic.partitions.length, partitions);
  return html`${assignment.map((it) => html`<div>${topicLink(it.topic)} <span class="muted">${ranges(it.partitions)}</span></div>`)}
    ${omitted > 0 && html`<div class="muted">and ${format.count(omitted)} more</div>`}
    ${!partitions && html`<div class="muted">No partitions</div>`}
    ${TASKS.map(([role, label]) => tasks[role].length > 0 && html`<div class="small">${label}: <${Name} value=${tasks[role].join(", ")} /></div>`)}
    ${reconciling && html`<${Badge} tone="warn">Reconciling<//>`}`;
}

/** @type {Column<Member>[]} */
const MEMBER_COLUMNS = [
  { key: "client", label: "Client id", sort: true },
  { key: "host", label: "Host", sort: true, wide: true },
  { key: "protocol", label: "Protocol", wide: true },
  { key: "assignment", label: "Assignment", render: assigned },
  { key: "lag", label: "Lag", num: true, sort: true },
];

/** @param {Member} member */
function identity({ id, instance, host, protocol }) {
  const facts = [["Member id", id], ["Instance id", instance], ["Host", host], ["Protocol", protocol]];
  return html`<${Facts} items=${facts.map(([label, value]) => [label, value && html`<${Name} value=${value} />`])} />`;
}

/** @param {{group: Summary}} props */
export function Members({ group: { name, members } }) {
  if (members == null) return html`<${Empty} title="The members are hidden">They read a topic that you may not describe.<//>`;
  return html`<${PagedTable} label="Members" url="group/members" query=${{ name }} columns=${MEMBER_COLUMNS} sort="client"
    rowKey=${(/** @type {Member} */ { id }) => id} expand=${identity}
    empty=${html`<${Empty} title="No active members">Consumers that assign their own partitions are not members.<//>`} />`;
}

/** @param {string[]} topics */
const topicList = (topics) => (topics.length ? topics.map((topic) => html`<div>${topicLink(topic)}</div>`) : "–");

/** @type {Column<Subtopology>[]} */
const TOPOLOGY_COLUMNS = [
  { key: "id", label: "Subtopology" },
  { key: "sources", label: "Reads", render: ({ sources }) => topicList(sources) },
  { key: "sinks", label: "Repartitions to", render: ({ sinks }) => topicList(sinks) },
  { key: "changelogs", label: "Changelogs", render: ({ changelogs }) => topicList(changelogs) },
];

/** @param {{group: Summary}} props */
export const Topology = ({ group }) =>
  html`<${Table} label="Subtopologies" columns=${TOPOLOGY_COLUMNS} rows=${group.subtopologies} empty="No topology is available" />`;
