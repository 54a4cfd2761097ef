// A dialog that asks for confirmation, runs an operation and shows the result.

import { call } from "./api.js";
import { h, show } from "./dom.js";
import { sentence } from "./parts.js";

/** Calls the node and returns its result message. */
export const order = async (name, parameters) => (await call(name, parameters)).text();

/** The texts of dialogs that were closed without success, by the name of the draft. */
export const drafts = new Map();

const textsOf = (dialog) => [...dialog?.querySelectorAll("input, textarea") ?? []];
const isChanged = (dialog) => textsOf(dialog).some((field) => field.value !== field.defaultValue);

addEventListener("beforeunload", (event) => {
  if (drafts.size || isChanged(document.querySelector("dialog:has(.primary):has(textarea)"))) event.preventDefault();
});

/** `run` receives the form's data, and returns a result message. With `draft`, typed text is kept. */
export function operate({ heading, text, fields = [], verb, isDangerous = false, draft, run }) {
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
      dialog.querySelector("[type=reset]")?.remove();
      drafts.delete(draft); // the dialog may have been closed meanwhile
      close.focus();
    } catch (error) {
      report("bad", error.message);
      submit.ariaDisabled = "false";
    }
  }

  function onclose() {
    if (draft && dialog.contains(submit) && isChanged(dialog)) drafts.set(draft, textsOf(dialog).map((field) => field.value));
    dialog.remove();
    if (document.activeElement === document.body) document.querySelector("main").focus({ preventScroll: true });
  }

  const dialog = h(
    "dialog",
    { "aria-label": heading, onclose },
    h("form.stack", { onsubmit }, h("h2", heading), h("p", sentence(text)), fields, outcome,
      h("div.row.end", close, submit)),
  );
  if (drafts.has(draft)) {
    textsOf(dialog).forEach((field, position) => { field.value = drafts.get(draft)[position]; });
    drafts.delete(draft);
    report("plain", "This is the text that you did not save.");
    close.before(h("button", { type: "reset", onclick: () => show(outcome) }, "Discard it"));
  }
  document.body.append(dialog);
  dialog.showModal();
  if (isDangerous) close.focus(); // so that a second Enter does not confirm
}
