// Navigation, preferences and the current user. On a phone they are behind a menu button.
import {
  address, ApiError, Badge, Button, classes, Field, html, Name, refreshInterval, request, theme, toast, useLayoutEffect, useSession, useState, useStore,
  withPrefix,
} from "../ui/index.js";
import { areaOf, AREAS } from "./areas.js";

const THEMES = [["system", "System"], ["light", "Light"], ["dark", "Dark"]];
const INTERVALS = ["2000", "5000", "30000", "0"];

export const Brand = () => html`<a class="brand" href="/"><img src=${withPrefix("/assets/logo.svg")} alt="" width="28" height="28" />Millrace</a>`;

async function logOut() {
  try {
    await request("DELETE", "session");
    // A page load also discards all that this user has seen.
    location.assign(withPrefix("/"));
  } catch (error) {
    toast(`You are still logged in. ${ApiError.from(error).message}`);
  }
}

/** @param {{label: string, store: import("../ui/index.js").Store<string>, options: string[][]}} props */
const Preference = ({ label, store, options }) =>
  html`<${Field} type="select" label=${label} options=${options} value=${useStore(store)} onChange=${store.set.bind(store)} />`;

export function Sidebar() {
  const [{ pathname }, session, interval] = [useStore(address), useSession(), useStore(refreshInterval)];
  const [isOpen, setOpen] = useState(false);
  useLayoutEffect(() => setOpen(false), [pathname]);
  const intervals = [...new Set([...INTERVALS, interval])].map((ms) => [ms, Number(ms) ? `Every ${Number(ms) / 1000} s` : "Paused"]);
  return html`<div class="sidebar">
    <div class="spread">
      <${Brand} />
      ${session.read_only && html`<${Badge} tone="info">Read-only<//>`}
      ${interval === "0" && html`<${Badge} tone="warn">Refresh paused<//>`}
      <button class="button menu-button" aria-expanded=${isOpen} onClick=${() => setOpen(!isOpen)}>Menu</button>
    </div>
    <div class=${classes("menu", isOpen && "open")}>
      <nav aria-label="Main">
        ${AREAS.map(
          (area) => html`<a href=${area.href} aria-current=${area === areaOf(pathname) ? "page" : undefined}>
            <svg viewBox="0 0 24 24" aria-hidden="true"><path d=${area.icon} /></svg>${area.label}
          </a>`,
        )}
      </nav>
      <div class="preferences stack small">
        ${session.login_required && html`<div class="spread">
          <b><${Name} value=${session.user} /></b>${session.can_log_out && html`<${Button} small onClick=${logOut}>Log out<//>`}
        </div>`}
        <${Preference} label="Refresh" store=${refreshInterval} options=${intervals} />
        <${Preference} label="Theme" store=${theme} options=${THEMES} />
        <p class="muted" title=${`Millrace ${session.version}, cluster ${session.cluster}`}>Node ${session.node} · v${session.version.split(" ")[0]}</p>
      </div>
    </div>
  </div>`;
}
