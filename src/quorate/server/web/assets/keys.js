// Finds keys by prefix or substring. The search is stored in the page's URL.

import { read } from "./api.js";
import { fromText, toText } from "./bytes.js";
import { createString } from "./changes.js";
import { h, show } from "./dom.js";
import { counted } from "./format.js";
import { open, searchField, searchForm, title } from "./parts.js";
import { showValue } from "./value.js";

const DATABASES = 16;
const MAX_SHOWN_NAMES = 5000;
const compare = new Intl.Collator("en", { numeric: true }).compare;

const link = (query) => `#keys?${new URLSearchParams(query)}`;

const searchOf = (query) =>
  ({ database: query.get("database") ?? "0", prefix: query.get("prefix") ?? "", substring: query.get("substring") ?? "" });

function keySearch({ database, prefix, substring }) {
  const options = Array.from({ length: DATABASES }, (_, each) =>
    h("option", { selected: String(each) === database }, String(each)));
  return searchForm(
    "keys",
    searchField("Begins with", "prefix", prefix),
    searchField("Then contains", "substring", substring),
    h("label", "Database", h("select", { name: "database", onchange: ({ target }) => target.form.requestSubmit() }, options)),
  );
}

function breadcrumbs({ database, prefix }) {
  const parts = prefix.match(/[^:]*:|[^:]+$/g) ?? [];
  const crumb = (text, length) => h("a", { href: link({ database, prefix: parts.slice(0, length).join("") }) }, text);
  return h("p.data", crumb("all keys", 0), parts.map((part, position) => [" › ", crumb(part, position + 1)]));
}

export function keys({ root, query, attempt, onQuery }) {
  const search = searchOf(query);
  const database = Number(search.database);
  const [list, value] = [h("section.card.stack"), h("div.stack.value")];
  const [names, groups] = [new Set(), new Map()];
  let [cursor, chosen, isLoading] = ["0", null, false];

  function draw() {
    const isComplete = cursor === "0";
    const hasRoom = names.size + groups.size < MAX_SHOWN_NAMES;
    const total = [...groups.values()].reduce((sum, count) => sum + count, names.size);
    const group = (prefix) => h("a.group", { href: link({ ...search, prefix }) }, h("span.data", prefix),
      h("span.soft", `${isComplete ? "" : "at least "}${counted(groups.get(prefix), "key")}`));
    const name = (key) => h("a", { href: link({ ...search, key }), "aria-current": String(key === chosen), onclick() { if (key === chosen) choose(key); } },
      h("span.data", key || "(the empty key)"));
    const { true: exact = [], false: rest = [] } = Object.groupBy(names, (key) => key === search.prefix + search.substring);
    const links = [...exact.map(name), ...[...groups.keys()].sort(compare).map(group), ...rest.sort(compare).map(name)];
    show(
      list,
      breadcrumbs(search),
      h("ul.names", links.map((each) => h("li", each))),
      h("div.row.spread",
        h("p.soft", { role: "status" }, counted(total, "key"), !isComplete && " so far", !hasRoom && ": narrow the search"),
        !isComplete && hasRoom && h("button", { onclick: load }, "Search further")),
    );
  }

  async function load() {
    if (isLoading) return;
    isLoading = true;
    await attempt(async () => {
      const found = await read("keys", { database, cursor, prefix: fromText(search.prefix), contains: fromText(search.substring) });
      cursor = found.cursor;
      create.hidden = !found.may_create;
      for (const key of found.keys) names.add(toText(key));
      for (const [prefix, count] of found.groups) groups.set(toText(prefix), (groups.get(toText(prefix)) ?? 0) + count);
      draw();
    });
    isLoading = false;
  }

  function choose(key) {
    chosen = key;
    const card = h("section.card.stack", { tabindex: -1 }, h("p.soft", key === null ? "Choose a key to see its value." : "Loading …"));
    value.replaceChildren(card);
    value.classList.toggle("unused", key === null);
    if (key === null) return;
    card.focus({ preventScroll: true });
    showValue(card, { database, key }, () => onDeleted(key)).then(() => card.firstChild.scrollIntoView({ block: "nearest" }));
  }

  function onDeleted(key) {
    names.delete(key);
    history.replaceState(null, "", link(search));
    choose(null);
    draw();
  }

  /** Shows the new key among those with the same prefix. */
  function onCreated(key) {
    const prefix = key.slice(0, key.lastIndexOf(":") + 1);
    if (prefix === search.prefix && !search.substring) {
      names.add(key);
      history.replaceState(null, "", link({ ...search, key }));
      choose(key);
      draw();
    } else {
      open(link({ database, prefix, key }));
    }
  }

  onQuery((next) => {
    if (link(searchOf(next)) !== link(search)) return false;
    choose(next.get("key"));
    draw();
    return true;
  });
  const create = h("button", { hidden: "", onclick: () => createString(database, search.prefix, onCreated) }, "New string");
  root.append(title("Keys", "Grouped at each colon in their names.", create), keySearch(search), h("div.browser", list, value));
  choose(query.get("key"));
  load();
}
