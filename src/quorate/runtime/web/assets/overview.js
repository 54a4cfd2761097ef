// The first section: whether the cluster serves, its nodes, and the load of this node.

import { read } from "./api.js";
import { chart } from "./chart.js";
import { h, show } from "./dom.js";
import { duration, number, size } from "./format.js";
import { facts, sentence } from "./parts.js";
import { membersOf } from "./roles.js";

// Under load, some entries are always on their way.
const ORDINARY = /^not committed yet: \d\d? entr|is \d\d? entr(y|ies) behind, and catching up$/;

function verdict(cluster, members) {
  const findings = cluster.findings.filter((line) => !ORDINARY.test(line));
  const missing = members.filter((member) => member.isMissing).length;
  let [tone, heading] = [findings.length > 1 ? "warn" : "good", "The cluster serves"];
  if (!cluster.serves) [tone, heading] = ["bad", "The cluster does not serve"];
  else if (missing) [tone, heading] = ["warn", `The cluster serves without ${missing} of its ${members.length} nodes`];
  else if (tone === "good") findings[0] = findings[0].replace(/(: nothing is wrong)?$/, ": nothing is wrong");
  return h(
    `section.verdict.${tone}`,
    h("h1", { "aria-live": "polite" }, heading),
    h("ul", findings.map((line) => h(line.startsWith(" ") ? "li.advice" : "li", sentence(line.trim())))),
  );
}

function nodeCard({ id, role, status, client_address }, ownId) {
  return h(
    "section.card.stack.node",
    h("div",
      h("div.row.spread", h("h2", `Node ${id}`, id === ownId && h("span.soft", " · this one")), role),
      h("p.soft.data", client_address)),
    facts({
      Term: number(status?.term),
      Applied: number(status?.last_applied),
      Log: size(status?.raft_state_bytes),
    }),
  );
}

export function overview({ root, session, history, poll, onMetrics }) {
  const [summary, charts] = [h("div.stack"), h("div.halves")];
  root.append(summary, charts);
  poll(1500, async () => {
    const cluster = await read("cluster");
    const members = membersOf(cluster);
    show(summary, verdict(cluster, members),
      h("div.columns", members.map((member) => nodeCard(member, session.node))));
  });
  onMetrics((error) => {
    const [points, own] = [history.points, `node ${session.node}`];
    if (error?.status === 403) return show(charts, h("p.soft", `No charts: ${error.message}`));
    return show(
      charts,
      chart(`Load of ${own}`, points, { rate: "commands a second" }, number),
      chart(`Latency at ${own}`, points, { median: "median", slow: "99th percentile" }, duration),
      chart(`Clients of ${own}`, points, { clients: "connections" }, number),
      chart(`Memory of ${own}`, points, { memory: "resident" }, size, 1024),
    );
  });
}
