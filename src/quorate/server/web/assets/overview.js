// The overview section: cluster availability, nodes, data size and this node's load.

import { chart } from "./chart.js";
import { h, show } from "./dom.js";
import { duration, number, plural, size } from "./format.js";
import { badge, facts, sentence } from "./parts.js";
import { membersOf } from "./roles.js";

// A line of `quorate explain` with a finding: its severity, its text and its name.
const FINDING = /^(critical|warning|notice): (.*) \[([\w-]+)\]$/s;
const TONES = { critical: "bad", warning: "warn", notice: "plain" };

function item(line) {
  const [, severity, text, name] = FINDING.exec(line) ?? [];
  if (!name) return h(line.startsWith(" ") ? "li.advice" : "li", sentence(line.trim()));
  return h("li.finding", badge(TONES[severity], `${severity}: ${name}`), h("p", sentence(text)));
}

const banner = (tone, heading, lines) =>
  h(`section.verdict.${tone}`, h("h1", { "aria-live": "polite" }, heading), h("ul", lines.map(item)));

function verdict({ serves, sees_all, findings: lines }, members) {
  const findings = lines.map((line) => FINDING.exec(line) ?? []);
  if (findings.some(([, , , name]) => name === "writes-stalled")) return banner("bad", "Writes do not complete", lines);
  if (!serves) return banner("bad", sees_all ? "The cluster does not serve" : "This node does not serve", lines);
  const tone = findings.some(([, severity]) => severity === "critical") ? "bad" : "warn";
  const missing = members.filter((member) => member.isMissing).length;
  if (missing) return banner(tone, `The cluster serves without ${missing} of its ${members.length} nodes`, lines);
  const isWell = findings.slice(1).every(([, severity]) => severity === "notice");
  return banner(isWell ? "good" : tone, "The cluster serves", lines);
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
    facts({
      Clients: number(Math.max(0, status?.connections - 1)), // without the request for this status
      "Requests a second": number(status?.commands_per_s),
    }),
  );
}

export function overview({ root, session, history, poll, onMetrics }) {
  const [summary, charts] = [h("div.stack"), h("div.columns")];
  root.append(summary, charts);
  if (session.may.cluster) poll(1500, async () => {
    const cluster = await session.readCluster().catch((error) => {
      show(summary, banner("plain", "The state of the cluster is unknown", []));
      throw error;
    });
    const members = membersOf(cluster);
    show(summary, verdict(cluster, members),
      h("div.columns", members.map((member) => nodeCard(member, session.node))));
  });
  onMetrics((error) => {
    const [points, own] = [history.points, `node ${session.node}`];
    if (error?.status === 403 || !session.may.metrics) {
      return show(charts, h("p.soft", sentence("This user may not see the charts, which needs `+quorate.metrics`.")));
    }
    const now = points.at(-1) ?? {};
    return show(
      charts,
      chart("Keys", points, { keys: "in all databases" }, number),
      chart(`Load of ${own}`, points, { rate: `${plural(now.rate, "command")} a second` }, number),
      chart(`Latency at ${own}`, points, { median: "median", slow: "p99" }, duration),
      chart("Size of the data", points, { data: now.dataLimit ? `of at most ${size(now.dataLimit)}` : "" }, size, 1024),
      chart(`Clients of ${own}`, points, { clients: plural(now.clients, "connection") }, number),
      chart(`Memory of ${own}`, points, { memory: "resident" }, size, 1024),
    );
  });
}
