// A dialog that asks for confirmation, runs an operation and shows the result.

import { call } from "./api.js";
import { h, show } from "./dom.js";
import { sentence } from "./parts.js";

/** Calls the node and returns its result message. */
export const order = async (name, parameters) => (await call(name, parameters)).text();

/** `run` receives the form's data, and returns a result message. */
export function operate({ heading, text, fields = [], verb, isDangerous = false, run }) {
  const outcome = h("p.notice", { role: "status" });
  const close = h("button", { type: "button", onclick: () => dialog.close() }, "Cancel");
  const submit = h(`button.primary${isDangerous ? ".danger" : ""}`, verb);

  function report(tone, message) {
    outcome.className = `notice ${tone}`;
    show(outcome, sentence(message));
  }

  async function onsubmit(event) {
    event.preventDefault();
    if (submit.ariaDisabled === "true") return;
    submit.ariaDisabled = "true";
    close.textContent = "Close";
    report("plain", "Working …");
    try {
      report("good", await run(new FormData(event.target)));
      submit.remove();
      close.focus();
    } catch (error) {
      report("bad", error.message);
      submit.ariaDisabled = "false";
    }
  }

  const dialog = h(
    "dialog",
    { "aria-label": heading, onclose: () => dialog.remove() },
    h("form.stack", { onsubmit }, h("h2", heading), h("p", sentence(text)), fields, outcome,
      h("div.row.end", close, submit)),
  );
  document.body.append(dialog);
  dialog.showModal();
  if (isDangerous) close.focus(); // so that a second Enter does not confirm
}
