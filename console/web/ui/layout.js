// The parts of a screen that only display things.
import { useLayoutEffect } from "../vendor/hooks.js";
import { Command } from "./controls.js";
import { classes, html, useStore } from "./core.js";
import { address } from "./router.js";
import { Name, visible, visibleLines } from "./text.js";
import { count } from "./format.js";

/** @import { Content, Tone } from "./core.js" */

/** @param {{title: string, crumbs?: [string, string][], subtitle?: Content, badges?: Content, actions?: Content, children?: Content}} props */
export function Page({ title, crumbs, subtitle, badges, actions, children }) {
  useLayoutEffect(() => {
    document.title = `${visible(title)} · Millrace`;
  }, [title]);
  return html`<div class="stack">
    <div class="spread page-head">
      <div>
        ${crumbs && html`<nav class="crumbs" aria-label="Breadcrumbs">${crumbs.map(([text, href]) => html`<${Name} value=${text} href=${href} />`)}</nav>`}
        <div class="row"><h1><${Name} value=${title} /></h1>${badges}</div>
        ${subtitle && html`<p class="muted">${subtitle}</p>`}
      </div>
      ${actions && html`<div class="row">${actions}</div>`}
    </div>
    ${children}
  </div>`;
}

/** How much of the current address a link matches, or -1. @param {string} href @param {URL} here */
function closeness(href, here) {
  const { pathname, searchParams } = new URL(href, here);
  const shared = [...searchParams].map(([key, value]) => (here.searchParams.get(key) === value ? 0.01 : -0.01));
  return `${here.pathname}/`.startsWith(`${pathname}/`) ? shared.reduce((sum, score) => sum + score, pathname.length) : -1;
}

/** @param {{label?: string, tabs: ({label: string, href: string, count?: number | null} | false | null)[]}} props */
export function Tabs({ label = "Sections", tabs }) {
  const here = useStore(address);
  const shown = tabs.filter((tab) => !!tab);
  const scores = shown.map((tab) => closeness(tab.href, here));
  const current = scores.indexOf(Math.max(...scores));
  return html`<nav class="tabs" aria-label=${label}>
    ${shown.map(
      (tab, at) => html`<a key=${tab.label} href=${tab.href} aria-current=${at === current ? "page" : undefined}>
        ${tab.label} ${tab.count != null && html`<${Badge}>${count(tab.count)}<//>`}
      </a>`,
    )}
  </nav>`;
}

/** @param {{title?: Content, hint?: Content, actions?: Content, children?: Content}} props */
export function Card({ title, hint, actions, children }) {
  const heading = html`<div>${title && html`<h2>${title}</h2>`}${hint && html`<p class="muted small">${hint}</p>`}</div>`;
  return html`<section class="card stack">
    ${(title || hint || actions) && html`<div class="spread">${heading}${actions && html`<div class="row">${actions}</div>`}</div>`}
    ${children}
  </section>`;
}

/** @param {{items: ({label: string, value: Content, hint?: Content, tone?: Tone} | false | null)[]}} props */
export function Stats({ items }) {
  return html`<dl class="stats">
    ${items.filter((item) => !!item).map(
      ({ label, value, hint, tone }) => html`<div>
        <dt>${label}</dt>
        <dd class=${classes("figure", tone)}>${value}</dd>
        ${hint && html`<dd class="muted small">${hint}</dd>`}
      </div>`,
    )}
  </dl>`;
}

/** @param {{items: [Content, Content][]}} props */
export function Facts({ items }) {
  const known = items.filter((item) => item && item[1] != null && item[1] !== false);
  return html`<dl class="facts">${known.map(([label, value]) => html`<dt>${label}</dt><dd>${value}</dd>`)}</dl>`;
}

/** @param {{tone?: Tone, title?: string, children: Content}} props */
export const Badge = ({ tone, title, children }) => html`<span class=${classes("badge", tone)} title=${title}>${children}</span>`;

/** @param {{tone?: Tone, title?: Content, actions?: Content, role?: string, children?: Content}} props */
export function Notice({ tone = "info", title, actions, role, children }) {
  return html`<div class=${classes("notice", tone)} role=${role}>
    <div class="notice-text">${title && html`<strong>${title}</strong>`}${children && html`<div>${children}</div>`}</div>
    ${actions && html`<div class="row">${actions}</div>`}
  </div>`;
}

/** @type {Record<number, string>} */
const FAILURES = { 0: "No response", 400: "Invalid request", 403: "Permission denied", 404: "Not found", 409: "Conflict", 503: "Unavailable" };

/** @param {{error: import("./api.js").ApiError, actions?: Content, children?: Content}} props */
export function Failure({ error, actions, children }) {
  const isReadOnly = error.body?.error === "read_only";
  const title = isReadOnly ? "The console is read-only" : (FAILURES[error.status] ?? "The request failed");
  return html`<${Notice} tone="bad" role="alert" title=${title} actions=${actions}>
    <p>${visibleLines(error.message)}</p>
    ${error.status === 403 && !isReadOnly && html`<p><a href="/security/explain">Why was this denied?</a></p>`}${children}
  <//>`;
}

/** @param {{value: number, max?: number, label: string, tone?: Tone}} props */
export function Meter({ value, max = 1, label, tone }) {
  const percent = max > 0 ? Math.min(100, Math.max(0, (100 * value) / max || 0)) : 0;
  return html`<span class=${classes("meter", tone)} role="meter" aria-label=${label} aria-valuenow=${Math.round(percent)}>
    <span style=${{ width: `${percent}%` }} />
  </span>`;
}

/** @param {{title: Content, command?: string, actions?: Content, children?: Content}} props */
export function Empty({ title, command, actions, children }) {
  return html`<div class="empty">
    <strong>${title}</strong>
    ${children && html`<div class="muted">${children}</div>`} ${command && html`<${Command} text=${command} />`}
    ${actions && html`<div class="row">${actions}</div>`}
  </div>`;
}

export const Spinner = () => html`<div class="spinner" role="status"><span class="sr-only">Loading</span></div>`;
