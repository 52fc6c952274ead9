// Users and their passwords.
import { Action, Badge, Button, Copy, Empty, Field, format, html, PagedTable, toBase64, visible, withQuery } from "../ui/index.js";
import { AclsOff, Section, useSetup } from "./common.js";

/** @import { Column, Values } from "../ui/index.js" */
/** @typedef {{name: string, mechanisms: string[], stored: boolean, super_user: boolean, acls: number}} User */

const url = "security/users";
const randomPassword = () => toBase64(crypto.getRandomValues(new Uint8Array(24))).replaceAll("+", "-").replaceAll("/", "_");

/** @param {Values} values @param {(changes: Values) => void} set */
const passwordFields = ({ password, generated }, set) => html`
  <${Field} name="password" label="Password" type=${password && password === generated ? "text" : "password"} autocomplete="new-password" required
    hint="Keep a copy: it cannot be shown again. The command reads it from standard input." />
  <div class="row">
    <${Button} small onClick=${() => {
      const fresh = randomPassword();
      set({ password: fresh, generated: fresh });
    }}>Generate<//>
    ${password && html`<${Copy} label="Copy password" text=${password} />`}
  </div>`;

/** @param {User} user */
function buttons({ name, stored }) {
  if (!stored) return html`<span class="muted small">In the broker's settings</span>`;
  return html`<${Action} small label="Set password" title=${`Set the password of ${name}`} done="Password set"
      danger=${() => "New logins with the old password will fail."}
      request=${(/** @type {Values} */ { password }) => ({ method: "PUT", url, body: { name, password } })}>${passwordFields}<//>
    <${Action} small label="Delete" title="Delete user" confirm=${name} done="User deleted" request=${() => ({ method: "DELETE", url, query: { name } })}
      danger=${`The stored password of ${visible(name)} is deleted. The user's ACLs, delegation tokens and open Kafka connections stay.`} />`;
}

/** @param {User} user */
const access = ({ name, super_user, acls }) =>
  super_user ? html`<${Badge} tone="info">Super user<//>` : html`<a href=${withQuery("/security/acls", { user: name })}>${format.plural(acls, "ACL")}</a>`;

/** @type {Column<User>[]} */
const COLUMNS = [
  { key: "name", label: "User", sort: true },
  { key: "mechanisms", label: "Mechanisms", wide: true, render: ({ mechanisms }) => mechanisms.join(", ") },
  { key: "acls", label: "Access", wide: true, render: access },
  { key: "buttons", label: "", render: buttons },
];

export function Users() {
  /** @type {typeof passwordFields} */
  const form = (values, set) => html`<${Field} name="name" label="Name" required />${passwordFields(values, set)}`;
  const create = html`<${Action} label="Create user" kind="primary" done="User created"
    request=${(/** @type {Values} */ { name, password }) => ({ url, body: { name, password } })}>${form}<//>`;
  return html`<${Section} actions=${create}>
    ${useSetup().data?.authorizer === false && html`<${AclsOff} />`}
    <${PagedTable} label="Users" url=${url} columns=${COLUMNS} sort="name" rowKey=${(/** @type {User} */ { name }) => name}
      empty=${html`<${Empty} title="No users yet">A user has one password for Kafka, AMQP, MQTT and this console.<//>`} />
    <p class="muted small">Users who log in with a certificate or an OAuth token need no entry here.</p>
  <//>`;
}
