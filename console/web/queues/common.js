// What the screens of this folder share: addresses, virtual hosts and field tables.
import { Field, html, Name, Page, path, Tabs, useApi, useQuery, withQuery } from "../ui/index.js";

/** @import { Content } from "../ui/index.js" */
/** @typedef {{vhost: string, name: string}} Named a queue or an exchange */
/**
 * @typedef {{ready: number, unacked: number, delayed: number, bytes: number, consumers: number, publish_rate: number, deliver_rate: number,
 *   ack_rate: number}} Load
 * @typedef {Named & Partial<Load> & {type: string, exclusive: boolean, down: boolean}} QueueRow
 */

export const DEFAULT_VHOST = "/";
export const DEFAULT_EXCHANGE = "amq.default";
export const DELAYED_TYPE = "x-delayed-message";

const SECTIONS = [
  ["Queues", "/queues"], ["Exchanges", "/exchanges"], ["Routing", "/routing"],
  ["Consumers", "/consumers"], ["Scheduled", "/scheduled"], ["Dead letters", "/dead-letters"],
  ["Channels", "/channels"], ["Policies", "/policies"], ["Virtual hosts", "/vhosts"],
];

/** @param {string} kind "queue" or "exchange" @param {Named} object @param {string} [tab] */
export const hrefOf = (kind, { vhost, name }, tab) =>
  withQuery(path`/${kind}s/${name}` + (tab ? `/${tab}` : ""), { vhost: vhost === DEFAULT_VHOST ? null : vhost });

/** A value that is valid JSON keeps its type, unless that would change a number such as 1.10. @param {string} text */
function parseValue(text) {
  try {
    const value = JSON.parse(text);
    return typeof value === "number" && String(value) !== text ? text : value;
  } catch {
    return text;
  }
}

/** @param {string[][]} [pairs] */
export const tableOf = (pairs = []) => Object.fromEntries(pairs.filter((pair) => pair.some(Boolean)).map(([key, text]) => [key.trim(), parseValue(text)]));

/** The reverse of tableOf. @param {Record<string, unknown>} [table] */
export const pairsOf = (table = {}) =>
  Object.entries(table).map(([key, value]) => [key, typeof value === "string" && parseValue(value) === value ? value : JSON.stringify(value)]);

/** @param {unknown} value */
export const textOf = (value) => (typeof value === "string" ? value : JSON.stringify(value));

/** The items for Facts. @param {Record<string, unknown>} [table] */
export const factsOf = (table = {}) => Object.entries(table).map(([key, value]) => [html`<${Name} value=${key} />`, html`<${Name} value=${textOf(value)} />`]);

/** A text field that suggests existing names. @param {{kind: string, vhost: string, value?: string}} props */
export function NameField({ kind, vhost, ...field }) {
  const { data } = useApi(`${kind}s`, { vhost, q: field.value, page_size: 20 }, { every: 0, keep: true });
  return html`<${Field} ...${field} options=${data?.items.map((/** @type {Named} */ { name }) => name) ?? []} />`;
}

/**
 * The frame of the lists. Its functions get the virtual host in which to act: the chosen one, or else the default.
 * @param {{title: string, needsVhost?: boolean, actions?: (vhost: string) => Content, children: (vhost: string) => Content}} props
 */
export function Section({ title, needsVhost, actions, children }) {
  const [{ vhost }, setQuery] = useQuery();
  const { data, loading } = useApi("vhosts", { page_size: 500 }, { every: 0 });
  /** @type {string[]} */
  const names = data?.items.map((/** @type {Named} */ { name }) => name) ?? [];
  const current = vhost ?? (names.includes(DEFAULT_VHOST) || !names.length ? DEFAULT_VHOST : names[0]);
  const choices = [...new Set([...names, current])];
  const picker = choices.length > 1 && html`<div class="toolbar">
    <${Field} type="select" label="Virtual host" value=${needsVhost ? current : vhost} options=${needsVhost ? choices : [["", "All"], ...choices]}
      onChange=${(/** @type {string} */ chosen) => setQuery({ vhost: chosen, page: null })} />
  </div>`;
  return html`<${Page} title=${title} actions=${html`${picker}${actions?.(current)}`}>
    <${Tabs} tabs=${SECTIONS.map(([label, href]) => ({ label, href: withQuery(href, { vhost }) }))} />
    ${!(needsVhost && loading) && children(current)}
  <//>`;
}
