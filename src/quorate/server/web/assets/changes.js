// The dialogs that create, edit, expire and delete a key. A `target` is the key's database and name.

import { read } from "./api.js";
import { fromText, toText } from "./bytes.js";
import { drafts, operate, order } from "./dialog.js";
import { h, show } from "./dom.js";
import { excerpt } from "./parts.js";

const MAX_EDITED_BYTES = 16 * 1024;
const seenByDraft = new Map(); // the value that an unsaved text was meant to replace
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
    draft: "new",
    async run(form) {
      const key = toText(fromText(form.get("key")));
      const result = await change("create", { database, key }, { value: fromText(input.value), ttl_s: ttlOf(form) });
      onCreated(key);
      return result;
    },
  });
}

/** Returns the value of a string that is short enough to be edited, or else null. */
const editable = ({ type, rows, length }) => (type === "string" && length <= MAX_EDITED_BYTES ? rows[0][0].data : null);

function edit(target, seen, reload) {
  const input = valueInput(toText(seen, true)); // not read from the form's data, where a line may end in CR LF
  const draft = JSON.stringify(target);
  if (drafts.has(draft)) seen = seenByDraft.get(draft);
  seenByDraft.set(draft, seen);
  const theirs = h("div.stack", { hidden: "" });

  /** Shows the value that a client has written meanwhile, so that the next attempt may replace it. */
  async function onConflict(error) {
    const found = error.status === 409 && await read("key", { ...target, key: fromText(target.key) }).catch((failure) => failure);
    if (found.status === 404) {
      seen = null;
      throw new Error("The key was deleted, or has expired. Save again to create it, without a time to live.");
    }
    if ([null, seen].includes(editable(found))) throw error;
    seenByDraft.set(draft, (seen = editable(found)));
    theirs.hidden = false;
    show(theirs, h("p", "The value is now:"), excerpt("pre.long", found.rows[0][0]));
    throw new Error("A client has changed the value. Save again to replace it with your text.");
  }

  operate({
    heading: "Edit the value",
    text: `It is saved only if no client has changed it meanwhile. ${ESCAPES}`,
    fields: [named(target), h("label", "Value", input), theirs],
    verb: "Save",
    draft,
    run() {
      const value = fromText(input.value);
      const saving = seen === null ? change("create", target, { value }) : change("edit", target, { seen, value });
      return saving.catch(onConflict).finally(reload);
    },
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

/** The buttons for the changes that the user may make to a key. */
export function changeButtons(target, found, reload, onDeleted) {
  const [seen, { may }] = [editable(found), found];
  return [
    may.edit && seen !== null && h("button", { onclick: () => edit(target, seen, reload) }, "Edit"),
    may.expire && h("button", { onclick: () => expire(target, found.ttl_ms, reload) }, "Time to live"),
    may.delete && h("button.danger", { onclick: () => remove(target, seen, reload, onDeleted) }, "Delete"),
  ];
}
