// Derives each member's role from the statuses that the node has collected.

import { badge } from "./parts.js";

/** Returns the members by id, each with its status if it has answered, and its role. */
export function membersOf(cluster) {
  const term = Math.max(...cluster.statuses.map((status) => status.term));
  return [...cluster.members].sort((a, b) => a.id - b.id).map((member) => {
    const status = cluster.statuses.find(
      (each) => each.id === member.id && [each.data_id, ""].includes(member.data_id),
    );
    const isMissing = member.is_in_touch === false || (!status && !member.is_in_touch && cluster.sees_all);
    const leads = cluster.sees_all ? status?.role === "leader" && status.term === term : cluster.statuses[0].leader === member.id;
    return { ...member, status, isMissing, leads, role: role(member, status, isMissing, leads) };
  });
}

function role(member, status, isMissing, leads) {
  if (isMissing) return badge("bad", status ? "cut off" : "no answer");
  if (leads) return badge("good", "leader");
  if (status?.snapshot_is_lost || status?.snapshot_receiving || status?.snapshot_restoring) {
    return badge("warn", "restoring");
  }
  if (!member.votes) return badge("plain", member.is_promoting ? "catching up" : "learner");
  if (!status && !member.is_in_touch) return badge("plain", "not visible");
  return status?.leader === null ? badge("warn", "seeks a leader") : badge("plain", "follower");
}
