// Shows one key: what it is, and its value a part at a time.

import { read } from "./api.js";
import { fromText, toText } from "./bytes.js";
import { h, show } from "./dom.js";
import { duration, number, size } from "./format.js";
import { badge, facts, sentence, table } from "./parts.js";

const HEADINGS = { list: ["Index", "Element"], hash: ["Field", "Value"], set: ["Member"], zset: ["Member", "#Score"] };
const MAX_SHOWN_ROWS = 5000;

function text(tag, { data, size: whole }) {
  const shown = atob(data).length;
  return h(tag, toText(data, true), shown < whole && h("span.soft", ` … (the first ${size(shown)} of ${size(whole)})`));
}

function content(type, rows) {
  if (type === "string") return text("pre", rows[0][0]);
  const cells = (row) => row.map((cell) => text("span.data", cell));
  return table(HEADINGS[type], rows.map((row, index) => (type === "list" ? [number(index), ...cells(row)] : cells(row))));
}

export async function showValue(card, database, key, cursor = "0", earlier = []) {
  const heading = (type) => h("div.row.spread", h("h2.data", key), type && badge("good", type));
  try {
    const found = await read("key", { database, key: fromText(key), cursor });
    const rows = [...earlier, ...found.rows];
    const hasMore = found.cursor !== "0";
    const onclick = () => showValue(card, database, key, found.cursor, rows);
    show(
      card,
      heading(found.type),
      facts({
        ...(found.type === "string" ? { Length: size(found.length) } : { Elements: number(found.length) }),
        Memory: size(found.memory),
        Expires: found.ttl_ms === -1 ? "never" : `in ${duration((found.ttl_ms ?? NaN) / 1000)}`,
      }),
      content(found.type, rows),
      hasMore && h("div.row.spread", h("p.soft", `${number(rows.length)} of ${number(found.length)}`),
        rows.length < MAX_SHOWN_ROWS && h("button", { onclick }, "Show more")),
    );
  } catch (error) {
    show(card, heading(), h("p.notice.bad", { role: "alert" }, sentence(error.message)));
  }
}
