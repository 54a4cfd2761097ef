// The login form.

import { read, setLogin } from "./api.js";
import { h } from "./dom.js";

/** Calls `onLogin` with the session when the node has accepted a login. */
export function loginForm(onLogin) {
  const refusal = h("p.notice.bad", { role: "alert" });

  async function onsubmit(event) {
    event.preventDefault();
    setLogin(Object.fromEntries(new FormData(event.target)));
    try {
      onLogin(await read("login"));
    } catch (error) {
      setLogin(null);
      refusal.textContent = error.status === 401 ? "The name or the password is wrong." : error.message;
    }
  }

  return h(
    "form.card.stack.login",
    { onsubmit },
    h("h1", "Log in"),
    h("label", "User", h("input", { name: "user", value: "default", autocomplete: "username", autocapitalize: "off" })),
    h("label", "Password", h("input", { name: "password", type: "password", autocomplete: "current-password" })),
    refusal,
    h("button.primary", "Log in"),
  );
}
