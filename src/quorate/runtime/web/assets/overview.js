// The first section: whether the cluster serves, its nodes, and the load of this node.

import { read } from "./api.js";
import { chart } from "./chart.js";
import { h, show } from "./dom.js";
import { duration, number, size } from "./format.js";
import { facts, sentence } from "./parts.js";
import { membersOf } from "./roles.js";

// Under load, some entries are always on their way.
const ORDINARY = /^not committed yet: \d\d? entr|is \d\d? entr(y|ies) behind, and catching up$/;

const STUCK = [
  "the leader has not committed what it had in its log more than a second ago",
  "  check the disks of the nodes, and the network between them",
];

const banner = (tone, heading, findings) =>
  h(`section.verdict.${tone}`,
    h("h1", { "aria-live": "polite" }, heading),
    h("ul", findings.map((line) => h(line.startsWith(" ") ? "li.advice" : "li", sentence(line.trim())))));

/** Nodes whose disks hang still answer each other, so only two looks at the leader show it. */
const isStuck = (before, leader) => leader && before?.term === leader.term && leader.commit_index < before.last_index;

function verdict(cluster, members, writesAreStuck) {
  if (!cluster.serves) return banner("bad", "The cluster does not serve", cluster.findings);
  const findings = cluster.findings.filter((line) => !ORDINARY.test(line));
  if (writesAreStuck) return banner("bad", "Writes do not complete", [...findings, ...STUCK]);
  const missing = members.filter((member) => member.isMissing).length;
  if (missing) return banner("warn", `The cluster serves without ${missing} of its ${members.length} nodes`, findings);
  if (findings.length > 1) return banner("warn", "The cluster serves", findings);
  return banner("good", "The cluster serves", [findings[0].replace(/(: nothing is wrong)?$/, ": nothing is wrong")]);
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
  let leader = null;
  poll(1500, async () => {
    const cluster = await read("cluster").catch((error) => {
      show(summary, banner("plain", "The state of the cluster is unknown", []));
      throw error;
    });
    const [members, before] = [membersOf(cluster), leader];
    leader = members.find((member) => member.leads)?.status;
    show(summary, verdict(cluster, members, isStuck(before, leader)),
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
