// Lists this node's slow commands.

import { read } from "./api.js";
import { toText } from "./bytes.js";
import { h, show } from "./dom.js";
import { duration } from "./format.js";
import { table, title } from "./parts.js";

const row = (entry) => [
  new Date(entry.date_s * 1000).toLocaleString([], { dateStyle: "short", timeStyle: "medium" }),
  h("span.data", entry.words.map((word) => toText(word)).join(" ")),
  h("span.data", `${toText(entry.address)} ${toText(entry.name)}`.trim()),
  duration(entry.duration_us / 1e6),
];

export function slow({ root, session, poll }) {
  poll(3000, async () => {
    const entries = await read("slow");
    show(
      root,
      title("Slow commands", `From the SLOWLOG of node ${session.node}, the newest first.`),
      h("div.card", entries.length
        ? table(["When", "Command", "Client", "#Took"], entries.map(row))
        : h("p.soft", "No command has been slow.")),
    );
  });
}
