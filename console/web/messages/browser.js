// The messages of a topic: browsing, search and live tail. The whole query is in the address.
import { position } from "../topics/values.js";
import {
  Badge, Button, classes, Empty, Failure, Field, format, FormContext, html, Meter, Notice, path, revision, Spinner, Table,
  useEffect, useLayoutEffect, useMemo, useQuery, useSession, useState, useStore,
} from "../ui/index.js";
import { Feed } from "./feed.js";
import { Details, messageColumns, placeOf } from "./message.js";
import { Produce } from "./produce.js";

/**
 * @import { Values } from "../ui/index.js"
 * @import { FeedState } from "./feed.js"
 */

const NO_QUERY = { q: null, in: null, case: null, partition: null, from: null, order: null, uncommitted: null };
const ORDERS = [["newest", "Newest first"], ["oldest", "Oldest first"]];
const SCOPES = [["", "Everything"], ["key", "Keys"], ["value", "Values"], ["headers", "Headers"]];
const PROBLEMS_SHOWN = 3;

/** A position is read forwards unless the order says otherwise. @param {Values} query */
const orderOf = (query) => query.order || (query.from ? "oldest" : "newest");

/** Text applies on Enter, and other controls at once. @param {{onRepeat: () => void}} props */
function QueryForm({ onRepeat }) {
  const [query, setQuery] = useQuery();
  const [draft, setDraft] = useState(/** @type {Values} */ (query));
  const hasOptions = Boolean(query.in || query.case || query.uncommitted);
  const [isOpen, setOpen] = useState(hasOptions);
  useLayoutEffect(() => void (hasOptions && setOpen(true)), [hasOptions]);
  useLayoutEffect(() => setDraft(query), [query]);
  /** @param {Values} values */
  const apply = (values) => setQuery({ ...values, live: values.from || values.order === "oldest" ? null : query.live });
  const choose = (/** @type {string} */ key) => (/** @type {string | boolean} */ value) => apply({ ...draft, [key]: value || null });
  /** @param {Event} event */
  const onSubmit = (event) => {
    event.preventDefault();
    apply(draft);
    onRepeat();
  };
  const set = (/** @type {Values} */ changes) => setDraft((old) => ({ ...old, ...changes }));
  return html`<form class=${classes("row fields message-search", isOpen && "open")} role="search" onSubmit=${onSubmit}>
    <${FormContext.Provider} value=${{ values: draft, set }}>
      <${Field} name="q" label="Contains" type="search" aria-keyshortcuts="/" placeholder="Any text" />
      <${Field} name="partition" label="Partition" placeholder="All" title="A partition such as 3, or a range such as 0-9" />
      <${Field} name="from" label="Start at" placeholder="Offset, date and time, or 2h" title="An offset, a local time such as 2030-01-31 12:00, or an age such as 2h" />
      <${Field} label="Order" type="select" options=${ORDERS} value=${orderOf(draft)} onChange=${choose("order")} />
      <${Button} type="submit">Search<//>
      <${Button} aria-expanded=${isOpen} onClick=${() => setOpen(!isOpen)}>Options<//>
      ${isOpen && html`<div class="row fields toolbar message-options">
        <${Field} label="Search in" type="select" options=${SCOPES} value=${draft.in} onChange=${choose("in")} />
        <${Field} label="Match case" type="checkbox" value=${draft.case} onChange=${choose("case")} />
        <${Field} label="Include aborted and open transactions" type="checkbox" value=${draft.uncommitted} onChange=${choose("uncommitted")} />
      </div>`}
    <//>
  </form>`;
}

/** @param {{feed: Feed, state: FeedState, query: Values}} props */
function Status({ feed, state: { first, last, found, rows, bytes, skipped, error, isRunning, isPaused }, query }) {
  const dropped = found > rows.length && `; the last ${format.count(rows.length)} are shown`;
  if (query.live) {
    const label = !isRunning ? "Stopped" : isPaused ? "Paused while you read" : error ? "Reconnecting" : "Live";
    return html`<${Badge} tone=${label === "Live" && "ok"}>${label}<//>
      <span class="muted">${format.plural(found, "message")}${dropped}${skipped > 0 && `; skipped ${format.plural(skipped, "offset")} to keep up`}</span>`;
  }
  if (!query.q) return html`<span class="muted" role="status">${found > 0 && `${format.plural(found, "message")}, ${orderOf(query)} first`}${dropped}</span>`;
  const total = Number(first?.offsets ?? 0);
  const done = total - Number(last?.remaining ?? 0);
  return html`<${Meter} label="Search progress" value=${done} max=${total} />
    <span role="status" aria-busy=${isRunning}>
      <b>${format.plural(found, "match", "matches")}</b>
      <span class="muted"> in ${format.count(done)} of ${format.plural(total, "offset")} (${format.bytes(bytes)} read)${dropped}</span>
    </span>
    ${(isRunning || last?.cursor !== null) && html`<${Button} small onClick=${() => (isRunning ? feed.stop() : feed.more())}>${isRunning ? "Stop" : "Continue"}<//>`}`;
}

/** Everything that makes the list less than it seems. @param {{state: FeedState}} props */
function Caveats({ state: { first, last, unreadable, incomplete, isOrdered } }) {
  const [query, setQuery] = useQuery();
  if (!first || !last) return null;
  const problems = [...new Set([...(query.live ? [] : first.unavailable), ...last.unavailable, ...unreadable])];
  const { first: low, last: high, total } = last.partitions;
  const next = html`<${Button} small onClick=${() => setQuery({ partition: `${high + 1}-${total - 1}` })}>Next partitions<//>`;
  const wanted = Math.min(total - 1, Number(query.partition?.split("-").at(-1) || total));
  return html`
    ${problems.length > 0 && html`<${Notice} tone="warn" title="Some messages are missing here">
      ${problems.slice(0, PROBLEMS_SHOWN).map((text) => html`<p>${text}.</p>`)}${problems.length > PROBLEMS_SHOWN && "Other partitions or batches are affected too."}
    <//>`}
    ${high < wanted && html`<${Notice} actions=${next}>This covers partitions ${low} to ${high} of ${format.count(total)}.<//>`}
    ${last.held_back > 0 && html`<${Notice} actions=${html`<${Button} small onClick=${() => setQuery({ uncommitted: true })}>Show uncommitted<//>`}>
      An open transaction holds back ${format.plural(last.held_back, "offset")}.
    <//>`}
    ${incomplete > 0 && html`<${Notice} tone="warn">The search could not read or decode ${format.plural(incomplete, "message")} completely.<//>`}
    ${!isOrdered && !query.live && html`<p class="muted small">Each partition is in order, but the order across partitions is approximate.</p>`}`;
}

/** @param {{name: string, state: FeedState}} props */
function Nothing({ name, state: { first, last, isRunning } }) {
  const [query, setQuery] = useQuery();
  const command = `echo hello | millrace topic produce ${useSession().command_options} ${name.startsWith("-") ? "--" : ""} ${name}`.replace(/ +/g, " ");
  if (query.live && last) return html`<${Empty} title="Waiting for new messages" />`;
  if (isRunning) return html`<${Spinner} />`;
  if (query.q || query.from || query.partition) {
    return html`<${Empty} title=${last?.cursor === null ? "No messages match" : "No matches so far"}
      actions=${html`<${Button} onClick=${() => setQuery(NO_QUERY)}>Show all messages<//>`} />`;
  }
  if (first?.offsets || first?.held_back || first?.unavailable.length) return html`<${Empty} title="No messages to show" />`;
  return html`<${Empty} title="No messages yet" command=${command}>Produce one here, with any Kafka client, or with this command.<//>`;
}

/** @param {import("../topics/actions.js").Props} props */
export function Messages({ topic: { name, records } }) {
  const [query, setQuery] = useQuery();
  const [attempt, setAttempt] = useState(0);
  const repeat = () => setAttempt((count) => count + 1);
  const body = {
    partitions: query.partition, from: position(query.from), order: orderOf(query), uncommitted: Boolean(query.uncommitted),
    search: query.q, search_in: query.in, match_case: Boolean(query.case),
  };
  // An action such as a resend reloads the list, but must not discard a long search or interrupt a tail.
  const changes = useStore(revision);
  const feed = useMemo(() => new Feed(path`topics/${name}/browse`, body), [JSON.stringify(body), query.live, attempt, query.q || query.live ? 0 : changes]);
  useStore(feed.state);
  const state = feed.state.value;
  const { rows, error, last, isRunning } = state;
  useLayoutEffect(() => {
    if (query.live) feed.follow();
    else feed.more();
    return () => feed.stop();
  }, [feed]);
  // The first messages of an empty topic appear by themselves.
  useEffect(() => void (state.first?.offsets === 0 && !Object.keys(query).length && repeat()), [records]);
  // The topic's count is a few seconds old, so it must exceed both its earlier value and what the list covers.
  const recordsAtLoad = useMemo(() => Number(records), [feed]);
  const covered = Number(state.first?.offsets) + Number(state.first?.held_back);
  const hasNew = !Object.keys(query).length && Number(records) > Math.max(recordsAtLoad, covered);
  const toggleLive = () => setQuery({ live: query.live ? null : 1, from: null, order: null });
  return html`<${QueryForm} onRepeat=${repeat} />
    <div class="spread">
      <div class="row message-status"><${Status} feed=${feed} state=${state} query=${query} /></div>
      <div class="row">
        ${!query.live && html`<${Button} kind=${hasNew && "message-news"} onClick=${repeat}>${hasNew ? "Show new messages" : "Reload"}<//>`}
        ${query.live && !isRunning && html`<${Button} onClick=${repeat}>Restart live tail<//>`}
        <${Button} onClick=${toggleLive}>${query.live ? "Stop live tail" : "Live tail"}<//>
        <${Produce} topic=${name} />
      </div>
    </div>
    <${Caveats} state=${state} />
    ${error && html`<${Failure} error=${error} />`}
    ${(!error || rows.length > 0) && html`<${Table} label="Messages" columns=${messageColumns(query.q)} rows=${rows} rowKey=${placeOf}
      empty=${html`<${Nothing} name=${name} state=${state} />`}
      expand=${(/** @type {import("./message.js").Message} */ message) => html`<${Details} topic=${name} message=${message} />`} />`}
    ${last?.cursor && !query.live && (rows.length > 0 || !query.q) && html`<div class="row">
      <${Button} aria-disabled=${isRunning} onClick=${() => isRunning || feed.more()}>${body.order === "newest" ? "Load older" : "Load newer"}<//>
    </div>`}`;
}
