// The change feeds of the cluster. Each links to its stream, which shows entries and readers.

import { read } from "./api.js";
import { fromText, toText } from "./bytes.js";
import { h, show } from "./dom.js";
import { counted, number } from "./format.js";
import { nameFilter, table, title } from "./parts.js";

const HEADINGS = ["Stream", "Prefix", "#Length", "#Oldest position", "#Last position"];

function row({ stream, prefix, length, max_length, oldest, last }) {
  const query = new URLSearchParams({ prefix: toText(stream), key: toText(stream) });
  return [
    h("a.data", { href: `#keys?${query}` }, toText(stream)),
    prefix ? h("span.data", toText(prefix)) : "all keys",
    `${number(length)} of ${number(max_length)}`,
    h("span.data", oldest),
    h("span.data", last),
  ];
}

export function feeds({ root, query, poll }) {
  const [contains, list] = [query.get("substring") ?? "", h("div.stack")];
  root.append(title("Feeds", "A reader can resume from any position between the oldest and the last."), nameFilter("feeds", contains), list);
  poll(3000, async () => {
    const { count, feeds: shown, is_cut } = await read("feeds", { contains: fromText(contains) });
    show(
      list,
      h("p.soft", { role: "status" },
        shown.length < count && `${number(shown.length)} of `, counted(count, "feed"), is_cut && ": search for others by name"),
      shown.length > 0 && h("div.card", table(HEADINGS, shown.map(row))),
    );
  });
}
