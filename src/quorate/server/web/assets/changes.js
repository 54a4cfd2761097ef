// The dialogs that create, edit, expire and delete a key. A `target` is the key's database and name.

import { fromText, toText } from "./bytes.js";
import { operate, order } from "./dialog.js";
import { h } from "./dom.js";

const VERBATIM = { autocapitalize: "off", autocomplete: "off", autocorrect: "off", spellcheck: "false" };
const ESCAPES = "Type any byte as `\\xNN`, and a backslash as `\\\\`.";

const valueInput = (text) => h("textarea.data", { name: "value", rows: 8, ...VERBATIM }, text);
const named = ({ database, key }) =>
  h("p", h("strong.data", key || "(the empty key)"), h("span.soft", ` in database ${database}`));
const ttlField = (seconds) => h("label", "Seconds to live",
  h("input", { name: "ttl", type: "number", min: 1, max: 1e12, placeholder: "forever", value: seconds }));
const ttlOf = (form) => (form.get("ttl") === "" ? null : Number(form.get("ttl")));
const change = (name, { database, key }, parameters) =>
  order(name, { database, key: fromText(key), ...parameters }).catch((error) => {
    throw error.status === 413 ? new Error("That is too large for the page: use `quorate put`.") : error;
  });

/** Calls `onCreated` with the name of the new key, as the list shows it. */
export function createString(database, prefix, onCreated) {
  const input = valueInput("");
  operate({
    heading: `New string in database ${database}`,
    text: ESCAPES,
    fields: [
      h("label", "Key", h("input.data", { name: "key", value: prefix, required: "", ...VERBATIM })),
      h("label", "Value", input),
      ttlField(""),
    ],
    verb: "Create",
    async run(form) {
      const key = toText(fromText(form.get("key")));
      const result = await change("create", { database, key }, { value: fromText(input.value), ttl_s: ttlOf(form) });
      onCreated(key);
      return result;
    },
  });
}

function edit(target, seen, reload) {
  const input = valueInput(toText(seen, true)); // not read from the form's data, where a line may end in CR LF
  operate({
    heading: "Edit the value",
    text: `It is saved only if no client has changed it meanwhile. ${ESCAPES}`,
    fields: [named(target), h("label", "Value", input)],
    verb: "Save",
    run: () => change("edit", target, { seen, value: fromText(input.value) }).finally(reload),
  });
}

const expire = (target, ttlMs, reload) => operate({
  heading: "Change the time to live",
  text: "The key is deleted after this time, counted from now. Leave the field empty to keep the key.",
  fields: [named(target), ttlField(ttlMs > 0 ? Math.ceil(ttlMs / 1000) : "")],
  verb: "Save",
  run: (form) => change("expire", target, { ttl_s: ttlOf(form) }).finally(reload),
});

const remove = (target, seen, reload, onDeleted) => operate({
  heading: "Delete the key?",
  text: seen === null ? "This cannot be undone, and includes whatever clients have written meanwhile." : "This cannot be undone.",
  fields: [
    named(target),
    seen !== null && h("label.check", h("input", { type: "checkbox", name: "always" }), "Even if its value has changed meanwhile"),
  ],
  verb: "Delete",
  isDangerous: true,
  async run(form) {
    const result = await change("delete", target, { seen: form.has("always") ? null : seen }).catch((error) => {
      reload();
      throw error;
    });
    onDeleted();
    return result;
  },
});

/** The action buttons for a key. Only a string that is shown in full can be edited. */
export function changeButtons(target, { type, rows, ttl_ms }, reload, onDeleted) {
  const isWhole = type === "string" && atob(rows[0][0].data).length === rows[0][0].size;
  const seen = isWhole ? rows[0][0].data : null;
  return h("div.row",
    isWhole && h("button", { onclick: () => edit(target, seen, reload) }, "Edit"),
    h("button", { onclick: () => expire(target, ttl_ms, reload) }, "Time to live"),
    h("button.danger", { onclick: () => remove(target, seen, reload, onDeleted) }, "Delete"));
}
