// Lists the members, with actions to change the membership and the leader.

import { operate, order } from "./dialog.js";
import { h, show } from "./dom.js";
import { duration, number } from "./format.js";
import { table, title } from "./parts.js";
import { membersOf } from "./roles.js";

const transfer = (node) => operate({
  heading: `Make node ${node} the leader?`,
  text: "Writes wait for a moment while the leader hands over.",
  verb: "Make leader",
  run: () => order("transfer", { node }),
});

const remove = (node, dataId) => operate({
  heading: `Remove node ${node}?`,
  text: "It can only come back with an empty data directory. The leader refuses if the others would have no majority.",
  verb: "Remove",
  isDangerous: true,
  run: () => order("remove", { node, data_id: dataId }),
});

const add = () => operate({
  heading: "Add a node",
  text: "Start it with `quorate serve --join` and an empty data directory first. It is asked for its status with your login.",
  fields: [
    h("label", "Its client address",
      h("input", { name: "address", required: "", placeholder: "HOST:PORT", autocapitalize: "off" })),
    h("label.check", h("input", { type: "checkbox", name: "learner" }), "Keep it a learner, without a vote"),
  ],
  verb: "Add",
  run: (form) => order("add", { address: form.get("address").trim(), learner: form.has("learner") }),
});

function row(member, leader, { node: ownId, may }) {
  const { id, status } = member;
  const isFollowed = leader && member.match_index !== null;
  const mayLead = may.transfer && member.votes && !member.leads && !member.isMissing;
  return [
    h("strong", `Node ${id}`),
    member.role,
    h("span.data", member.client_address),
    h("span.data", member.peer_address),
    status && `${status.version}, level ${status.level}`,
    isFollowed && number(leader.last_index - member.match_index),
    isFollowed && duration(member.silent_ms / 1000),
    h("div.row",
      mayLead && h("button", { "aria-label": `Make leader: node ${id}`, onclick: () => transfer(id) }, "Make leader"),
      may.remove && id !== ownId && h("button.danger", { "aria-label": `Remove node ${id}`, onclick: () => remove(id, member.data_id) }, "Remove")),
  ];
}

export function members({ root, session, poll }) {
  const list = h("div.stack");
  root.append(
    title("Members", "A write needs a majority of the voters.", session.may.add && h("button.primary", { onclick: add }, "Add a node")),
    list,
  );
  poll(1500, async () => {
    const all = membersOf(await session.readCluster());
    const leader = all.find((member) => member.leads)?.status;
    const headings = ["Member", "Role", "For clients", "For nodes", "Release", "#Entries behind", "#Silent for", ""];
    show(list, h("div.card", table(headings, all.map((member) => row(member, leader, session)))));
  });
}
