// Import and export of RabbitMQ's definitions.json. The page passes the file on unparsed, because JavaScript would round large numbers.
import { Action, ApiError, Button, Command, download, html, Notice, request, Stats, Table, toast, useId, useSession, visible } from "../ui/index.js";
import { apiPath, quote } from "./management.js";

/** @import { Input, Values } from "../ui/index.js" */

const FILE_BYTES_MAX = 32 * 2 ** 20;
const NOTE_COLUMNS = [
  { key: "result", label: "Result" },
  { key: "kind", label: "Kind", wide: true },
  { key: "vhost", label: "Virtual host", wide: true },
  { key: "name", label: "Name" },
  { key: "reason", label: "Reason" },
];

/** Without `vhost`, it exports all. @param {{vhost?: string}} props */
export function Export({ vhost }) {
  const save = async () => {
    try {
      download(new TextEncoder().encode(await request("GET", apiPath("definitions", vhost), { asText: true })), "definitions.json");
    } catch (error) {
      toast(`The export failed: ${ApiError.from(error).message}`);
    }
  };
  return html`<${Button} onClick=${save}>Export definitions<//>`;
}

/** @param {Values} report */
function showReport(report) {
  const notes = ["failed", "skipped", "adapted"].flatMap((result) => (report[result] ?? []).map((/** @type {Values} */ note) => ({ ...note, result })));
  const commands = notes.flatMap((note) => note.commands ?? []);
  const counts = { Changed: report.changed, Unchanged: report.unchanged, Skipped: report.skipped_count, Failed: report.failed_count };
  return html`${report.failed_count > 0 && html`<${Notice} tone="bad" title="Some objects failed">Fix them, and import the file again.<//>`}
    <${Stats} items=${Object.entries(counts).map(([label, value]) => ({ label, value }))} />
    ${notes.length > 0 && html`<${Table} label="Notes" columns=${NOTE_COLUMNS} rows=${notes} />`}
    ${commands.length > 0 && html`<p>These commands apply what was skipped:</p><${Command} text=${commands.join("\n")} />`}`;
}

/** Without `vhost`, it imports into those that the file names. @param {{vhost?: string}} props */
export function Import({ vhost }) {
  const [id, { queue_command_options }] = [useId(), useSession()];
  /** @param {{file?: File}} values */
  const change = ({ file }) => {
    if (!file) return null;
    if (file.size > FILE_BYTES_MAX) throw new Error("The file is larger than 32 MiB.");
    const words = ["millrace queue import", quote(`./${file.name}`), vhost && `--vhost=${quote(vhost)}`, queue_command_options];
    const isReport = (/** @type {Values | undefined} */ body) => Array.isArray(body?.failed);
    return { url: apiPath("definitions", vhost), query: { report: true }, body: file, command: words.filter(Boolean).join(" "), isReport };
  };
  return html`<${Action} label="Import definitions" submit="Import" wide request=${change} result=${showReport}>
    ${(/** @type {Values} */ _, /** @type {(changes: Values) => void} */ set) => html`
      <p>
        Adds the objects of a definitions file from RabbitMQ or Millrace${vhost && ` to the virtual host ${visible(vhost)}`}.${" "}
        Policies with the same names are replaced, and apply to existing queues at once.
      </p>
      <div class="field">
        <label for=${id}>File</label>
        <input id=${id} type="file" required onChange=${(/** @type {Input} */ event) => set({ file: event.currentTarget.files?.[0] })} />
      </div>`}
  <//>`;
}
