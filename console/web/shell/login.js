// The login form. It appears at whatever address was asked for, so a link still works after the login.
import { address, ApiError, Button, Card, Field, html, Notice, Page, request, session, useEffect, useQuery, useSession, useState, withQuery } from "../ui/index.js";

const SIGN_ON_ERRORS = new Map([
  ["denied", "The identity provider refused the login."],
  ["expired", "The login took too long. Try again."],
  ["provider", "The broker could not complete the login with the identity provider. Its log has the reason."],
  ["token", "The broker did not accept the identity provider's token. Its log has the reason."],
]);

export function Login() {
  const [{ methods }, [query, setQuery]] = [useSession(), useQuery()];
  const [user, setUser] = useState("");
  const [password, setPassword] = useState("");
  const [failure, setFailure] = useState(SIGN_ON_ERRORS.get(query.login_error));
  const [isBusy, setBusy] = useState(false);
  useEffect(() => {
    setQuery({ login_error: null });
    if (document.activeElement === document.body) document.querySelector("input")?.focus();
  }, []);

  /** @param {Event} event */
  const onSubmit = async (event) => {
    event.preventDefault();
    if (isBusy) return;
    setBusy(true);
    setFailure(undefined);
    try {
      session.set(await request("POST", "session", { body: { user, password } }));
    } catch (thrown) {
      const error = ApiError.from(thrown);
      setFailure(error.status === 401 ? "The user name or password is wrong." : error.message);
    }
    setBusy(false);
  };

  const hasPassword = methods.includes("password");
  const signOn = withQuery("/auth/login", { next: address.value.pathname + location.search });
  return html`<${Card}>
    <${Page} title="Log in" subtitle=${hasPassword && "Use the same account as your clients."}>
      ${failure && html`<${Notice} tone="bad" role="alert">${failure}<//>`}
      ${hasPassword && html`<form class="stack" onSubmit=${onSubmit}>
        <${Field} label="User name" name="user" autocomplete="username" required value=${user} onChange=${setUser} />
        <${Field} label="Password" name="password" type="password" autocomplete="current-password" required value=${password} onChange=${setPassword} />
        <${Button} type="submit" kind="primary" aria-disabled=${isBusy}>Log in<//>
      </form>`}
      ${methods.includes("oidc") && html`<${Button} kind=${!hasPassword && "primary"} href=${signOn}>Log in with single sign-on<//>`}
      ${!methods.length && html`<${Notice}>This listener has no password login or single sign-on. Connect with a client certificate.<//>`}
    <//>
  <//>`;
}
