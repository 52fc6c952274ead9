// The entry point: shows the login form, or the screen that the address names.
import {
  address, Button, checkSession, currentToast, Empty, format, html, matchRoute, Notice, outage, Page, revision, session, Spinner, startRouter, theme,
  useEffect, useLayoutEffect, useState, useStore,
} from "../ui/index.js";
import { useErrorBoundary } from "../vendor/hooks.js";
import { render } from "../vendor/preact.js";
import { areaOf } from "./areas.js";
import { Login } from "./login.js";
import { Brand, Sidebar } from "./sidebar.js";

const reload = () => location.reload();
const focusMain = () => document.querySelector("main")?.focus({ preventScroll: true });

const NotFound = () => html`<${Page} title="Page not found">
  <${Empty} title="The console has no page at this address" actions=${html`<${Button} href="/">Go to the overview<//>`} />
<//>`;

/** @param {{error: unknown}} props */
function Broken({ error }) {
  // Browsers remember a failed import, so only a page load recovers from it once the broker is back.
  useEffect(() => revision.subscribe(reload), []);
  return html`<${Page} title="This page could not be shown">
    <${Notice} tone="bad" actions=${html`<${Button} onClick=${reload}>Reload<//>`}>${String(error)}<//>
  <//>`;
}

/** @param {{folder: string, pathname: string}} props */
function Area({ folder, pathname }) {
  const [{ routes, failure }, setModule] = useState(/** @type {{routes?: Record<string, unknown>, failure?: unknown}} */ ({}));
  const [error, clearError] = useErrorBoundary((thrown) => reportError(thrown));
  useLayoutEffect(() => void (error && clearError()), [pathname]);
  useLayoutEffect(() => {
    import(`../${folder}/index.js`).then(setModule, (thrown) => {
      setModule({ failure: thrown });
      void checkSession();
    });
  }, []);
  if (failure || error) return html`<${Broken} error=${failure ?? error} />`;
  if (!routes) return html`<${Spinner} />`;
  for (const [pattern, Screen] of Object.entries(routes)) {
    const parameters = matchRoute(pattern, pathname);
    // A screen keeps its state from tab to tab, but not from one object to another.
    if (parameters) return html`<${Screen} key=${JSON.stringify({ ...parameters, tab: undefined })} ...${parameters} />`;
  }
  return html`<${NotFound} />`;
}

function Outage() {
  const current = useStore(outage);
  return current && html`<div class="outage">
    <${Notice} tone="bad" role="alert" title=${`Cannot reach the broker at ${location.host}`}>
      ${current.error.status !== 0 && html`<p>${current.error.message}</p>`}
      This page has had no updates since ${format.time(current.since).slice(11)}, and reconnects by itself. In a cluster, the other brokers serve the same console.
    <//>
  </div>`;
}

function Toast() {
  const shown = useStore(currentToast);
  return html`<div role="status">${shown && html`<p class="toast">${shown.text}</p>`}</div>`;
}

function App() {
  const [current, { pathname }] = [useStore(session), useStore(address)];
  // After a move to another screen, the keyboard continues in its content.
  useLayoutEffect(() => void (current?.user != null && !document.activeElement?.closest("main") && focusMain()), [pathname]);
  if (current?.user == null) {
    return html`<main class="login stack"><${Brand} /><${Outage} /><${current ? Login : Spinner} /></main>`;
  }
  const folder = areaOf(pathname)?.folder;
  return html`<div class="shell" key=${current.user}>
    <header><button class="button skip" onClick=${focusMain}>Skip to content</button><${Sidebar} /></header>
    <main tabindex="-1">
      <${Outage} />
      ${folder ? html`<${Area} key=${folder} folder=${folder} pathname=${pathname} />` : html`<${NotFound} />`}
    </main>
    <${Toast} />
  </div>`;
}

/** @param {KeyboardEvent} event */
function focusFilter(event) {
  const filter = document.querySelector("main input[type=search]");
  const isTyping = document.activeElement?.closest("input, textarea, select, dialog");
  if (event.key !== "/" || event.ctrlKey || event.metaKey || isTyping || !(filter instanceof HTMLElement)) return;
  event.preventDefault();
  filter.focus();
}

const applyTheme = () => document.documentElement.setAttribute("data-theme", theme.value);
applyTheme();
theme.subscribe(applyTheme);
addEventListener("keydown", focusFilter);
startRouter();
render(html`<${App} />`, /** @type {HTMLElement} */ (document.getElementById("app")));
void checkSession();
