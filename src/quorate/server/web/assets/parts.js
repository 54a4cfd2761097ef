// Components shared by several sections.

import { toText } from "./bytes.js";
import { h } from "./dom.js";
import { counted, size } from "./format.js";

export const badge = (tone, text) => h(`span.badge.${tone}`, text);

export const title = (heading, explanation, ...buttons) =>
  h("div.row.spread", h("div", h("h1", heading), h("p.soft", explanation)), h("div.row", buttons));

export const facts = (values) =>
  h("dl.facts", Object.entries(values).map(([name, value]) => h("div", h("dt", name), h("dd", value))));

/** A heading that starts with # marks a numeric column, which is right-aligned. */
export function table(headings, rows) {
  const names = headings.map((heading) => heading.replace(/^#/, ""));
  const kind = (column) => (headings[column].startsWith("#") ? ".number" : "");
  const cell = (content, column) => h(`td${kind(column)}`, { "data-heading": names[column] }, content);
  return h(
    headings.length > 3 ? "table.wide" : "table",
    h("thead", h("tr", names.map((name, column) => h(`th${kind(column)}`, { scope: "col" }, name)))),
    h("tbody", rows.map((row) => h("tr", row.map(cell)))),
  );
}

/** Renders the text between backticks in a node's message as code. */
export const sentence = (text) =>
  text.split("`").map((part, position) => (position % 2 ? h("code", part) : part));

/** Shows the beginning of some bytes, with a note if there are more. */
export function excerpt(tag, { data, size: whole }) {
  const shown = atob(data).length;
  return h(tag, toText(data, true), shown < whole && h("span.soft", ` … (the first ${size(shown)} of ${size(whole)})`));
}

export const others = (count, noun) => count > 0 && h("p.soft", `and ${counted(count, `other ${noun}`)}`);

export const searchField = (label, name, value) =>
  h("label", label, h("input", { name, value, autocapitalize: "off", autocomplete: "off", spellcheck: "false" }));

/** Opens a section afresh, even if it is open. Unlike the user's navigation, this closes no dialog. */
export function open(hash) {
  if (location.hash !== hash) history.pushState(null, "", hash);
  dispatchEvent(new Event("reopen"));
}

/** A form that opens a section, and stores the form's fields in the URL. */
export function searchForm(section, ...fields) {
  function onsubmit(event) {
    event.preventDefault();
    open(`#${section}?${new URLSearchParams(new FormData(event.target))}`);
  }
  return h("form.search", { role: "search", onsubmit }, fields, h("button.primary", "Search"));
}

export const nameFilter = (section, contains) => searchForm(section, searchField("Name contains", "substring", contains));
