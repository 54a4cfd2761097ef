// Lists all nodes' snapshots, with actions to snapshot or back up this node.

import { call } from "./api.js";
import { operate, order } from "./dialog.js";
import { h, show } from "./dom.js";
import { duration, number, size } from "./format.js";
import { badge, table, title } from "./parts.js";
import { membersOf } from "./roles.js";

const KEEP_DOWNLOAD_MS = 60_000;

const snapshot = (node) => operate({
  heading: `Take a snapshot on node ${node}?`,
  text: "The node goes on serving, and will restart faster. It keeps some of its log for nodes that fall behind.",
  verb: "Take snapshot",
  run: () => order("snapshot"),
});

async function download() {
  const response = await call("backup");
  const name = /filename="(.*)"/.exec(response.headers.get("Content-Disposition"))[1];
  const archive = await response.blob().catch(() => {
    throw new Error("The download broke off. If the backup is too large for this browser, use `quorate backup`.");
  });
  const href = URL.createObjectURL(archive);
  h("a", { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), KEEP_DOWNLOAD_MS);
  return `Downloaded \`${name}\`, ${size(archive.size)}.`;
}

const backup = () => operate({
  heading: "Download a backup?",
  text: "It has all keys and the hashes of all passwords, and is not encrypted. `quorate restore` makes a new cluster from it.",
  verb: "Download",
  run: download,
});

const progress = (verb, { offset, size: whole }) =>
  badge("warn", `${verb}: ${size(offset)}${whole === null ? "" : ` of ${size(whole)}`}`);

function state(status) {
  if (status.snapshot_receiving) return progress("receiving", status.snapshot_receiving);
  if (status.snapshot_is_lost) return badge("bad", "lost");
  if (status.snapshot_restoring) return progress("restoring", status.snapshot_restoring);
  if (status.snapshot_taking) return progress("taking", status.snapshot_taking);
  if (status.snapshot_has_failed) return badge("bad", "no room on the disk");
  const [sent] = status.snapshots_sending;
  if (sent) return progress(`sending to node ${sent.to}`, sent);
  return status.snapshot_index ? badge("good", "on disk") : badge("plain", "none yet");
}

const row = ({ id, status, role }) => [
  h("strong", `Node ${id}`),
  status ? state(status) : role,
  number(status?.snapshot_index || NaN),
  size(status?.snapshot_bytes || NaN),
  duration(Math.max(0, (status?.date_ms ?? status?.clock_ms) - (status?.snapshot_date_ms ?? NaN)) / 1000),
  size(status?.raft_state_bytes),
];

export function snapshots({ root, session, poll }) {
  const list = h("div.stack");
  root.append(
    title("Snapshots", "Each node takes one by itself when its log has grown.",
      session.may.snapshot && h("button", { onclick: () => snapshot(session.node) }, "Take a snapshot"),
      session.may.backup && h("button.primary", { onclick: backup }, "Download a backup")),
    list,
  );
  poll(1500, async () => {
    const rows = membersOf(await session.readCluster()).map(row);
    show(list, h("div.card", table(["Member", "Snapshot", "#Up to index", "#Size", "#Age of its data", "#Log"], rows)));
  });
}
