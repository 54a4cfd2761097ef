// Shows one key's properties, and its value one page at a time.

import { read } from "./api.js";
import { fromText } from "./bytes.js";
import { changeButtons } from "./changes.js";
import { h, show } from "./dom.js";
import { duration, number, size } from "./format.js";
import { badge, excerpt, facts, others, sentence, table } from "./parts.js";

const HEADINGS = { list: ["Index", "Element"], hash: ["Field", "Value"], set: ["Member"], zset: ["Member", "#Score"] };
const MAX_SHOWN_ROWS = 5000;
const DAY_MS = 86_400_000;
let expiryTimer;

const data = (bytes) => excerpt("span.data", bytes);

function group({ name, last_id, pending, lag, consumers, consumer_count }) {
  const row = (each) => [data(each.name), number(each.pending), duration(each.idle_ms / 1000)];
  return [
    h("h3", "Group ", data(name)),
    facts({ Pending: number(pending), "Not delivered": lag === null ? "unknown" : number(lag), "Last delivered": last_id }),
    consumers.length > 0 && table(["Consumer", "#Pending", "#Idle"], consumers.map(row)),
    others(consumer_count - consumers.length, "consumer"),
  ];
}

function stream({ groups, group_count }, entries) {
  const field = ([name, value]) => h("div", excerpt("span.data.soft", name), " ", data(value));
  const row = ({ id, fields, field_count }) =>
    [h("span.data.whole", id), [fields.map(field), others(field_count - fields.length, "field")]];
  return [
    groups.map(group),
    others(group_count - groups.length, "group"),
    entries.length > 0 && [h("h3", "Entries, newest first"), table(["ID", "Fields"], entries.map(row))],
  ];
}

function content(found, rows) {
  const { type } = found;
  if (type === "stream") return stream(found, rows);
  if (type === "string") return excerpt("pre", rows[0][0]);
  const cells = (row) => row.map(data);
  return table(HEADINGS[type], rows.map((row, index) => (type === "list" ? [number(index), ...cells(row)] : cells(row))));
}

/** Whether some bytes in a row are only the beginning of a longer value. */
const isCut = (row) => (row.fields?.flat() ?? row).some((cell) => atob(cell.data).length < cell.size);

/** `target` has the database and the name of the key. */
export async function showValue(card, target, onDeleted, { cursor = "0", earlier = [], showsLong = false } = {}) {
  const { database, key } = target;
  const again = (options) => showValue(card, target, onDeleted, { showsLong, ...options });
  const heading = (type) => h("div.row.spread", h("h2.data", key), type && badge("good", type));
  const refresh = h("button", { onclick: () => again() }, "Refresh");
  clearTimeout(expiryTimer);
  try {
    const found = await read("key", { database, key: fromText(key), cursor, shows_long: showsLong });
    const rows = [...earlier, ...found.rows];
    if (found.ttl_ms >= 0 && found.ttl_ms !== null && found.ttl_ms < DAY_MS) {
      expiryTimer = setTimeout(() => card.isConnected && again(), found.ttl_ms + 1000);
    }
    show(
      card,
      heading(found.type),
      h("div.row", refresh, changeButtons(target, found, again, onDeleted)),
      facts({
        ...(found.type === "string" ? { Length: size(found.length) } : { [found.type === "stream" ? "Entries" : "Elements"]: number(found.length) }),
        Memory: size(found.memory),
        "Read at": new Date().toLocaleTimeString(),
        Expires: found.ttl_ms === -1 ? "never" : `${duration((found.ttl_ms ?? NaN) / 1000)} later`,
      }),
      found.problem
        ? h("p.notice.warn", sentence(found.problem))
        : h(`div.stack.long.${found.type}`, { tabindex: 0 }, content(found, rows)),
      h("div.row.spread",
        found.cursor !== "0" && [
          h("p.soft", `${number(rows.length)} of ${number(found.length)}`),
          rows.length < MAX_SHOWN_ROWS && h("button", { onclick: () => again({ cursor: found.cursor, earlier: rows }) }, "Show more"),
        ],
        !showsLong && rows.some(isCut) && h("button", { onclick: () => again({ showsLong: true }) }, "Show long values")),
    );
  } catch (error) {
    show(card, heading(), h("div.row", refresh), h("p.notice.bad", { role: "alert" }, sentence(error.message)));
  }
}
