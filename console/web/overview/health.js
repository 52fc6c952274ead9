// The sentence on health, and each problem with its cure.
import { Badge, Button, Command, html } from "../ui/index.js";

/** @typedef {{kind: string, severity: "critical" | "warning" | "notice", summary: string, cure: string, causes: string[], command: string | null, broker: number | null}} Problem */

const TONES = { ok: "ok", notice: "info", warning: "warn", critical: "bad" };
const SEVERITIES = { notice: "Advice", warning: "Warning", critical: "Critical" };

/** The screen on which a kind of problem is fixed, unless that is its broker's. @type {Record<string, [string, string]>} */
const SCREENS = {
  no_controller: ["Show the quorum", "/cluster"],
  voter_down: ["Show the quorum", "/cluster"],
  no_failure_tolerance: ["Show the quorum", "/cluster"],
  single_voter: ["Show the quorum", "/cluster"],
  stream_topic_missing: ["Show the queues", "/queues"],
  no_leader: ["Show the partitions", "/cluster/partitions?show=no_leader"],
  under_replicated: ["Show the partitions", "/cluster/partitions?show=under_replicated"],
  under_min_isr: ["Show the partitions", "/cluster/partitions?show=under_replicated"],
  single_copy: ["Show the partitions", "/cluster/partitions?show=single_copy"],
  throttle: ["Show the limit", "/cluster/moves"],
  publishers_blocked: ["Show the queues", "/queues"],
  certificate_expired: ["Show the certificates", "/security/certificates"],
  certificate_expiring: ["Show the certificates", "/security/certificates"],
};

/** Shows the parts between backticks as code. @param {string} text */
export const withCode = (text) => text.split("`").map((part, at) => (at % 2 ? html`<code>${part}</code>` : part));

/** @param {Problem} problem */
function Cure({ kind, severity, summary, cure, causes, command, broker }) {
  const [label, href] = SCREENS[kind] ?? [`Show broker ${broker}`, `/cluster/brokers/${broker}`];
  return html`<li>
    <div class="spread">
      <div class="row"><${Badge} tone=${TONES[severity]}>${SEVERITIES[severity]}<//><strong>${summary}</strong></div>
      ${(kind in SCREENS || broker !== null) && html`<${Button} small href=${href}>${label}<//>`}
    </div>
    ${causes.map((cause) => html`<p><code>${cause}</code></p>`)}
    <p>${withCode(cure)}</p>
    ${command && html`<${Command} text=${command} />`}
  </li>`;
}

/** @param {import("./index.js").Summary & {isStale: boolean}} props */
export function Health({ health, sentence, problems, isStale }) {
  const [level, text] = isStale ? ["warning", "The health is unknown, because this broker does not respond."] : [health, sentence];
  return html`<section class="card health" data-level=${level} aria-label="Health">
    <p class="health-sentence"><span class="health-sign" aria-hidden="true">${level === "ok" ? "✓" : "!"}</span><span role="status">${text}</span></p>
    ${problems.length > 0 && html`<ul>${problems.map((problem) => html`<${Cure} key=${problem.kind} ...${problem} />`)}</ul>`}
  </section>`;
}
