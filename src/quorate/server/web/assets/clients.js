// Lists this node's client connections.

import { read } from "./api.js";
import { h, show } from "./dom.js";
import { counted, duration, size } from "./format.js";
import { table, title } from "./parts.js";

const HEADINGS = ["Address", "Name", "User", "Library", "Last command", "#Age", "#Idle", "#Unsent"];

const row = (client) => [
  h("span.data", client.addr),
  client.name && h("span.data", client.name),
  client.user,
  `${client["lib-name"]} ${client["lib-ver"]}`.trim(),
  h("span.data", client.cmd),
  duration(Number(client.age)),
  duration(Number(client.idle)),
  size(Number(client.omem)),
];

export function clients({ root, session, poll }) {
  poll(3000, async () => {
    const { count, clients: shown } = await read("clients");
    const cut = shown.length < count ? ` These are the oldest ${shown.length}.` : "";
    show(
      root,
      title("Clients", `Node ${session.node} has ${counted(count, "connection")}.${cut}`),
      count > 0 && h("div.card", table(HEADINGS, shown.map(row))),
    );
  });
}
