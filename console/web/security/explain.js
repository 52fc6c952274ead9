// Why an action is allowed or denied.
import { Action, Button, Card, Command, Field, FormContext, html, Loaded, Name, Notice, Table, Time } from "../ui/index.js";
import { useApi, useLayoutEffect, useQuery, useSession, useState, withQuery } from "../ui/index.js";
import { removal, sentence } from "./acls.js";
import { describe, operationsOf, ResourceFields, Section, strong, useSetup } from "./common.js";

/** @import { Column, Values } from "../ui/index.js" */
/** @import { Access, Acl, Resource, Setup } from "./common.js" */
/** @typedef {Resource & {operation: string, allowed: boolean, cause: string, rule: Acl | null, missing: object | null, command: string | null}} Check */

/** @type {Record<string, string>} */
const CAUSES = {
  "no-authorizer": "ACLs are turned off, so every client may do everything.",
  "super-user": "The user is in super.users.",
  "no-acls": "The resource has no ACLs, and allow.everyone.if.no.acl.found is true.",
  "no-rule": "No ACL allows it.",
  rule: "An ACL decides. To see it, you need describe on the cluster.",
};

/** @param {Access} access */
export const denial = (access) => html`${strong(access.operation)} on ${describe(access)}${". "}
  <a href=${withQuery("/security/explain", access)}>Why was this denied?</a>`;

/** @param {{user: string, check: Check}} props */
function Verdict({ user, check }) {
  const { allowed, operation, cause, rule, missing, command } = check;
  const subject = html`${operation} on ${describe(check)} for ${strong(user)}`;
  const grant = missing && html`<${Action} small label="Allow" title="Add the missing ACL" done="ACL added"
    request=${() => ({ url: "security/acls", body: missing })}><p>Allow ${subject}, from any address.</p><//>`;
  return html`<${Notice} role="status" tone=${allowed ? "ok" : "bad"} title=${html`${allowed ? "Allowed" : "Denied"}: ${subject}`}
    actions=${!allowed && (rule ? removal(rule) : grant)}>
    <p>${rule ? html`This ACL decides: ${sentence(rule)}.` : CAUSES[cause]} ${command && (rule ? "This command removes it:" : "This command adds one:")}</p>
    ${command && html`<${Command} text=${command} />`}
  <//>`;
}

/** @param {{setup: Setup}} props */
function Question({ setup }) {
  const [query, setQuery] = useQuery();
  const asked = { user: useSession().user, kind: "topic", ...query };
  const [values, setValues] = useState(/** @type {Values} */ (asked));
  useLayoutEffect(() => setValues(asked), [query]);
  const operations = operationsOf(setup, values.kind).filter((it) => it !== "all");
  const operation = operations.find((it) => it === values.operation?.toLowerCase()) ?? operations[0];
  const set = (/** @type {Values} */ changes) => setValues((old) => ({ ...old, ...changes }));
  /** @param {Event} event */
  const onSubmit = (event) => {
    event.preventDefault();
    setQuery({ ...values, operation });
  };
  return html`<form class="row fields" onSubmit=${onSubmit}>
    <${FormContext.Provider} value=${{ values, set }}>
      <${Field} name="user" label="User" required />
      <${ResourceFields} setup=${setup} values=${values} />
      <${Field} name="operation" label="Operation" type="select" options=${operations} value=${operation} />
      <${Field} name="host" label="Client address" placeholder="Optional" />
    <//>
    <${Button} type="submit" kind="primary">Check<//>
  </form>`;
}

/** @type {Column<{time_ms: number, explain: Access}>[]} */
const COLUMNS = [
  { key: "time_ms", label: "Last seen", wide: true, render: ({ time_ms }) => html`<${Time} ms=${time_ms} relative />` },
  { key: "user", label: "User", render: ({ explain }) => html`<${Name} value=${explain.user} />` },
  { key: "host", label: "Address", wide: true, render: ({ explain }) => explain.host },
  { key: "explain", label: "Denied", render: ({ explain }) => denial(explain) },
];

/** @param {{user: string, host: string | null, checks: Check[]}} answer */
const verdicts = ({ user, host, checks }) => html`${checks.map((check) => html`<${Verdict} user=${user} check=${check} />`)}
  <p class="muted small">${host ? `Checked for a client at ${host}.` : "ACLs for a single address were not considered."}</p>`;

export function Explain() {
  const [query] = useQuery();
  const [setup, answer, denials] = [useSetup(), useApi(query.operation && "security/explain", query), useApi("security/denials")];
  return html`<${Section}>
    <${Card} title="May this user do this?" hint="The broker's authorizer decides, with the current ACLs.">
      <${Loaded} result=${setup}>${() => html`<${Question} setup=${setup.data} />`}<//>
      ${query.operation && html`<${Loaded} result=${answer}>${verdicts}<//>`}
    <//>
    <${Card} title="Recent denials" hint="Administrators see those of all users. Other users see their own, on resources that they may describe.">
      <${Loaded} result=${denials}>${() => html`<${Table} label="Denials" columns=${COLUMNS} rows=${denials.data.items} empty="No recent denials" />`}<//>
    <//>
  <//>`;
}
