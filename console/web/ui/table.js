// Tables. A paged one keeps its filter, order and page in the address.
import { useEffect, useState } from "../vendor/hooks.js";
import { Button } from "./controls.js";
import { classes, html } from "./core.js";
import { Search } from "./field.js";
import { count } from "./format.js";
import { Empty } from "./layout.js";
import { Loaded, useApi } from "./poll.js";
import { useQuery } from "./router.js";
import { Name } from "./text.js";

/** @import { Content } from "./core.js" */
/**
 * @template Row
 * @typedef {object} Column
 * @property {string} key
 * @property {string} label empty for a column of buttons
 * @property {(row: Row) => Content} [render]
 * @property {boolean} [num] aligned right, and sorted largest first
 * @property {boolean} [sort]
 * @property {boolean} [wide] hidden on phones
 */
/**
 * @typedef {object} TableProps
 * @property {string} label
 * @property {Column<any>[]} columns
 * @property {any[]} [rows]
 * @property {(row: any, at: number) => unknown} [rowKey]
 * @property {(row: any) => Content} [expand]
 * @property {Content} [empty]
 * @property {string} [sort] a column's key, after a minus sign for descending order
 * @property {(sort: string) => void} [onSort]
 */
/** @typedef {{q: string, sort: string, order: string, page: number, page_size: number}} Listing */

const PAGE_SIZE = 50;

/** @param {Column<any>} column */
const cellClass = (column) => classes(column.num && "num", column.wide && "wide", !column.label && "buttons");

/** @param {{column: Column<any>} & Pick<TableProps, "sort" | "onSort">} props */
function Heading({ column, sort, onSort }) {
  const [up, down] = [column.key, `-${column.key}`];
  const [first, second] = column.num ? [down, up] : [up, down];
  return html`<th scope="col" class=${cellClass(column)} aria-sort=${sort && { [up]: "ascending", [down]: "descending" }[sort] || undefined}>
    ${column.sort && onSort
      ? html`<button type="button" onClick=${() => onSort(sort === first ? second : first)}>${column.label}</button>`
      : column.label || html`<span class="sr-only">Actions</span>`}
  </th>`;
}

/** @param {{row: any} & Pick<TableProps, "columns" | "expand">} props */
function TableRow({ row, columns, expand }) {
  const [isOpen, setOpen] = useState(false);
  const cell = (/** @type {Column<any>} */ { key, num, render }) => (render ? render(row) : num ? count(row[key]) : html`<${Name} value=${row[key]} />`);
  /** @param {{target: Element}} event */
  const onClick = ({ target }) => {
    if (!target.closest("a, button, input, select, td dialog") && !getSelection()?.toString()) setOpen(!isOpen);
  };
  return html`<tr class=${classes(expand && "expandable")} onClick=${expand && onClick}>
      ${expand && html`<td class="toggle"><button type="button" aria-label="Details" aria-expanded=${isOpen} onClick=${() => setOpen(!isOpen)} /></td>`}
      ${columns.map((column) => html`<td class=${cellClass(column)}>${cell(column)}</td>`)}
    </tr>
    ${isOpen && html`<tr class="details"><td colspan=${columns.length + 1}><div class="stack">${expand?.(row)}</div></td></tr>`}`;
}

/** @param {TableProps} props */
export function Table({ label, columns, rows = [], rowKey = (_, at) => at, empty, expand, sort, onSort }) {
  if (!rows.length) return empty && typeof empty === "object" ? empty : html`<${Empty} title=${empty || "Nothing here yet"} />`;
  const shown = columns.filter(Boolean);
  return html`<div class="table" role="group" aria-label=${`${label} table`} tabindex="0">
    <table aria-label=${label}>
      <thead>
        <tr>
          ${expand && html`<th scope="col" class="toggle"><span class="sr-only">Details</span></th>`}
          ${shown.map((column) => html`<${Heading} column=${column} sort=${sort} onSort=${onSort} />`)}
        </tr>
      </thead>
      <tbody>${rows.map((row, at) => html`<${TableRow} key=${rowKey(row, at)} row=${row} columns=${shown} expand=${expand} />`)}</tbody>
    </table>
  </div>`;
}

/** @param {{label: string, page: number, size: number, total: number, onPage: (page: number) => void}} props */
export function Pager({ label, page, size, total, onPage }) {
  const last = Math.max(1, Math.ceil(total / size));
  useEffect(() => void (page > last && onPage(last)), [page, last]);
  /** A disabled button would lose the focus. @param {string} text @param {number} to */
  const button = (text, to) => html`<${Button} small aria-disabled=${to === page} onClick=${() => onPage(to)}>${text}<//>`;
  if (last === 1) return null;
  return html`<nav class="spread" aria-label=${`Pages of ${label}`}>
    <span class="muted small">${count((page - 1) * size + 1)}–${count(Math.min(page * size, total))} of ${count(total)}</span>
    <div class="row">
      ${button("First", 1)}${button("Previous", Math.max(1, page - 1))}${button("Next", Math.min(last, page + 1))}${button("Last", last)}
    </div>
  </nav>`;
}

/** What the server does for a list with a URL. @param {any[]} rows @param {Column<any>[]} columns @param {Listing} listing */
function pageOf(rows, columns, { q, sort, order, page, page_size }) {
  const found = rows.filter((row) => columns.some(({ key }) => String(row[key] ?? "").toLowerCase().includes(q.toLowerCase())));
  const isNumeric = columns.some((column) => column.key === sort && column.num);
  /** @type {(a: any, b: any) => number} */
  const compare = isNumeric ? (a, b) => Number(a ?? -1) - Number(b ?? -1) : new Intl.Collator("en", { numeric: true }).compare;
  if (sort) found.sort((a, b) => compare(a[sort], b[sort]) * (order === "desc" ? -1 : 1));
  return { items: found.slice((page - 1) * page_size, page * page_size), total: found.length };
}

/**
 * Takes its rows from `url`, one page at a time, or else from `rows`. Two tables on one screen need different prefixes.
 * @param {TableProps & {url?: string, query?: import("./router.js").Query, prefix?: string, every?: number, filter?: boolean,
 *   pageSize?: number, toolbar?: Content, above?: (data: any) => Content}} props
 */
export function PagedTable({ url, query, prefix = "", every, filter = true, pageSize = PAGE_SIZE, toolbar, above, ...table }) {
  const [state, setState] = useQuery();
  const [q, sort] = [state[`${prefix}q`] ?? "", state[`${prefix}sort`] ?? table.sort ?? ""];
  const page = Math.max(1, parseInt(state[`${prefix}page`]) || 1);
  const listing = { q, sort: sort.replace(/^-/, ""), order: sort[0] === "-" ? "desc" : "asc", page, page_size: pageSize };
  const remote = useApi(url, { ...query, ...listing }, { every, keep: true });
  const result = url ? remote : { ...remote, loading: false, data: pageOf(table.rows ?? [], table.columns.filter(Boolean), listing) };
  /** @param {string} key */
  const setter = (key) => (/** @type {string | number} */ value) => setState({ [`${prefix}page`]: null, [prefix + key]: value === 1 ? null : value });
  const noMatch = html`<${Empty} title="Nothing matches the filter" actions=${html`<${Button} onClick=${() => setter("q")("")}>Clear filter<//>`} />`;
  const noun = table.label.replace(/^[A-Z](?=[a-z])/, (first) => first.toLowerCase());
  const hasFilter = filter && (q !== "" || result.loading || result.data?.total > 0);
  return html`<div class="stack" aria-busy=${result.loading}>
    ${result.data && above?.(result.data)}
    ${(hasFilter || toolbar) && html`<div key="toolbar" class="row fields toolbar">
      ${hasFilter && html`<${Search} label=${`Filter ${noun}`} value=${q} onChange=${setter("q")} />`}${toolbar}
    </div>`}
    <${Loaded} key="rows" result=${result}>
      ${(/** @type {{items: any[], total: number}} */ { items, total }) => html`
        <${Table} ...${table} rows=${items} sort=${sort} onSort=${setter("sort")} empty=${q ? noMatch : table.empty} />
        <${Pager} label=${noun} page=${page} size=${pageSize} total=${total} onPage=${setter("page")} />`}
    <//>
  </div>`;
}
