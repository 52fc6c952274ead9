// One group.
import { Action, Badge, Chart, format, html, Loaded, Name, navigate, Notice, Page, path, Stats, Tabs, Time, useApi } from "../ui/index.js";
import { age, State } from "./common.js";
import { DeadLetters } from "./dead-letters.js";
import { Reset } from "./reset.js";
import { Members, Partitions, Topology } from "./tables.js";

/** @import { Rebalance, Summary } from "./common.js" */

const ADVICE = new Map([
  ["session-timeout", "The member stopped sending heartbeats. Look for a crash, a long pause or a network problem."],
  ["rebalance-timeout", "The member did not respond in time. Lower max.poll.records or raise max.poll.interval.ms."],
]);

/** @param {Rebalance} props */
function LastRebalance({ time_ms, cause, reason, member, detail }) {
  const title = html`Last rebalance${time_ms > 0 && html`, <${Time} ms=${time_ms} relative />`}: ${reason}`;
  return html`<${Notice} tone=${ADVICE.has(cause) ? "warn" : "info"} title=${title}>
    ${member && html`<p>Member: <${Name} value=${member} /></p>`}
    ${detail && html`<p>The client's reason: <${Name} value=${detail} /></p>`}
    ${ADVICE.get(cause)}
  <//>`;
}

/** @param {{group: Summary}} props */
function Lag({ group }) {
  /** @param {{time: number[], offsets: (number | null)[], seconds: (number | null)[], hides_topics?: boolean}} history */
  const charts = ({ time, offsets, seconds, hides_topics }) => {
    if (hides_topics) return html`<${Notice}>The charts are hidden, because the group reads a topic that you may not describe.<//>`;
    const times = time.map((second) => second * 1000);
    const ages = seconds.map((value) => value && value * 1000);
    return html`<div class="grid">
      <${Chart} title="Lag in offsets" times=${times} series=${[{ label: "All partitions", values: offsets }]} format=${format.count} />
      <${Chart} title="Time behind" times=${times} series=${[{ label: "Oldest record", values: ages }]} format=${format.duration} />
    </div>`;
  };
  const history = useApi("overview/lag", { group: group.name }, { every: 10_000 });
  return html`<${Loaded} result=${history}>${charts}<//><${Partitions} group=${group} />`;
}

/** @param {Summary} group */
function figures({ kind, lag, seconds, members, classic_members, assignor, partitions, topics, coordinator, epoch }) {
  const mixture = kind === "consumer" && classic_members > 0 && `${classic_members} on the classic protocol`;
  const broker = coordinator == null ? "–" : html`<a href=${`/cluster/brokers/${coordinator}`}>Broker ${coordinator}</a>`;
  return [
    { label: "Lag", value: format.count(lag), hint: kind === "share" ? "unfinished records" : "offsets" },
    { label: "Time behind", value: age(seconds), hint: "oldest waiting record" },
    { label: "Members", value: format.count(members), hint: mixture || (assignor && html`<${Name} value=${assignor} /> assignor`) },
    { label: "Partitions", value: format.count(partitions), hint: `in ${format.plural(topics.length, "topic")}` },
    { label: "Coordinator", value: broker, hint: epoch != null && `group epoch ${epoch}` },
  ];
}

const PANELS = new Map([["members", Members], ["topology", Topology], ["dead-letters", DeadLetters]]);

/** @param {{group: Summary, tab: string}} props */
function Body({ group, tab }) {
  const base = path`/groups/${group.name}`;
  const tabs = [
    { label: "Lag", href: base },
    { label: "Members", href: `${base}/members`, count: group.members },
    group.kind === "streams" && { label: "Topology", href: `${base}/topology` },
    group.kind === "share" && { label: "Dead letters", href: `${base}/dead-letters` },
  ];
  return html`<${Stats} items=${figures(group)} />
    ${group.unavailable_partitions > 0 && html`<${Notice} tone="warn" title="The lag is incomplete">
      No leader responded for ${format.plural(group.unavailable_partitions, "partition")}.
    <//>`}
    ${group.last_rebalance && html`<${LastRebalance} ...${group.last_rebalance} />`}
    <${Tabs} tabs=${tabs} />
    <${PANELS.get(tab) ?? Lag} group=${group} />`;
}

/** @param {{name: string, tab?: string}} props */
export function Group({ name, tab }) {
  /** @type {import("../ui/index.js").Result<Summary>} */
  const result = useApi("group", { name });
  const group = result.data;
  const actions = html`<${Reset} group=${group} />
    <${Action} label="Delete group" confirm=${name} done="Group deleted" onDone=${() => navigate("/groups")}
      danger="Its offsets are deleted, so its consumers lose their position. The group must have no active members."
      request=${() => ({ method: "DELETE", url: "group", query: { name } })} />`;
  return html`<${Page} title=${name} crumbs=${[["Groups", "/groups"]]} actions=${group && actions}
    badges=${group && html`<${Badge} tone="info">${group.kind} group<//><${State} state=${group.state} />`}>
    <${Loaded} result=${result}>${() => html`<${Body} group=${group} tab=${tab} />`}<//>
  <//>`;
}
