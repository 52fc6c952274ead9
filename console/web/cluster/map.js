// The map of partitions: a row for each topic, a column for each broker, and a square for each replica.
import { Button, Empty, format, html, Loaded, Name, Pager, Search, useApi, useQuery, withQuery } from "../ui/index.js";
import { Elect, Spread } from "./actions.js";
import { brokerLink, ClusterPage, Legend, ROLES, State } from "./parts.js";

/** @typedef {{broker: number, leads: number, replicas: number, in_sync: number}} Counts */
/** @typedef {{topic: string, partitions: number, counts: Counts[], replicas: import("./parts.js").Replica[][] | null}} Row */
/** @typedef {{items: Row[], total: number, brokers: {id: number, rack: string | null, state: string}[], next_broker: number | null}} Reply */

const PAGE_SIZE = 25;

/** A partition has the same place in every cell of its row. A large topic has a bar instead. @param {Row} row @param {Counts} counts */
function cell({ topic, partitions, replicas: drawn }, { broker, leads, replicas, in_sync }) {
  const text = `leads ${format.count(leads)} of ${format.count(replicas)}${in_sync < replicas ? `, ${format.count(replicas - in_sync)} not in sync` : ""}`;
  const squares = drawn?.map((placed, index) => {
    const role = placed.find((replica) => replica.broker === broker)?.role;
    return html`<span class="replica" data-role=${role ?? "none"} title=${role && `${topic}-${index}: ${ROLES[role]}`} />`;
  });
  const shares = Object.entries({ leader: leads, follower: in_sync - leads, out_of_sync: replicas - in_sync, none: partitions - replicas });
  const bar = shares.map(([role, count]) => count > 0 && html`<span class="replica" data-role=${role} style=${{ flexGrow: count }} />`);
  return html`<td>
    <a class="map-cell" href=${withQuery("/cluster/partitions", { topic, broker })} aria-label=${`${topic} on broker ${broker}: ${text}`}>${squares ?? bar}</a>
    ${!squares && html`<span class="muted small">${text}</span>`}
  </td>`;
}

/** @param {Reply} reply */
const Grid = ({ items, brokers }) => html`<div class="table partition-map" role="group" aria-label="Partition map table" tabindex="0">
  <table aria-label="Partition map">
    <thead>
      <tr>
        <th scope="col">Topic</th>
        ${brokers.map(({ id, rack, state }) => html`<th scope="col" style=${{ width: `${78 / brokers.length}%` }}>
          ${brokerLink(id)} ${rack && html`<${Name} value=${rack} />`} ${state !== "serves" && html`<${State} state=${state} />`}
        </th>`)}
      </tr>
    </thead>
    <tbody>
      ${items.map((row) => html`<tr key=${row.topic}>
        <td>
          <${Name} value=${row.topic} href=${withQuery("/cluster/partitions", { topic: row.topic })} />
          <div class="muted small nowrap">${format.plural(row.partitions, "partition")}</div>
        </td>
        ${row.counts.map((counts) => cell(row, counts))}
      </tr>`)}
    </tbody>
  </table>
</div>`;

export function PartitionMap() {
  const [{ q = "", first_broker, ...query }, setQuery] = useQuery();
  const page = Math.max(1, parseInt(query.page) || 1);
  const result = useApi("cluster/map", { q, page, page_size: PAGE_SIZE, first_broker }, { keep: true });
  /** @param {Reply} reply */
  const content = (reply) => html`
    ${(first_broker || reply.next_broker !== null) && html`<div class="row">
      <${Button} small disabled=${!first_broker} onClick=${() => setQuery({ first_broker: null })}>First brokers<//>
      <${Button} small disabled=${reply.next_broker === null} onClick=${() => setQuery({ first_broker: reply.next_broker })}>Next brokers<//>
    </div>`}
    ${reply.total ? html`<${Grid} ...${reply} />` : html`<${Empty} title=${q ? "Nothing matches the filter" : "No partitions yet"}>The map shows which brokers hold the replicas of each <a href="/topics">topic</a>.<//>`}
    <${Pager} label="topics" page=${page} size=${PAGE_SIZE} total=${reply.total} onPage=${(/** @type {number} */ next) => setQuery({ page: next })} />`;
  return html`<${ClusterPage} actions=${html`<${Elect} /><${Spread} />`}>
    <div class="spread"><${Search} label="Filter topics" value=${q} onChange=${(/** @type {string} */ text) => setQuery({ q: text, page: null })} /><${Legend} /></div>
    <${Loaded} result=${result}>${content}<//>
  <//>`;
}
