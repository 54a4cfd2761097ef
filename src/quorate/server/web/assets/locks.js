// Locks, semaphores and elections, with their holders and waiters.

import { read } from "./api.js";
import { fromText } from "./bytes.js";
import { h, show } from "./dom.js";
import { counted, duration, number } from "./format.js";
import { badge, excerpt, nameFilter, others, table, title } from "./parts.js";

function card({ name, limit, holders, holder_count, waiters, waiter_count }) {
  const isElection = [...holders, ...waiters].some((each) => each.value);
  const kind = isElection ? "election" : limit > 1 ? `semaphore of ${number(limit)}` : "lock";
  const row = (state, { id, value, token, lease_ms }) => [
    state,
    excerpt("span.data", id),
    ...(isElection ? [value && excerpt("span.data", value)] : []),
    token && h("span.data", token),
    lease_ms > 0 ? duration(lease_ms / 1000) : badge("warn", "lapsed"),
  ];
  const rows = [
    ...holders.map((each) => row(badge(each.lease_ms > 0 ? "good" : "plain", isElection ? "leads" : "holds"), each)),
    ...waiters.map((each, place) => row(`waiter ${place + 1}`, each)),
  ];
  return h(
    "section.card.stack.lock",
    h("div.row", excerpt("h2.data", name), badge("plain", kind)),
    table(["State", "Contender", ...(isElection ? ["Value"] : []), "#Token", "#Lease left"], rows),
    others(holder_count - holders.length, "holder"),
    others(waiter_count - waiters.length, "waiter"),
  );
}

export function locks({ root, query, poll }) {
  const [contains, list] = [query.get("substring") ?? "", h("div.stack")];
  root.append(title("Locks", "Also semaphores and elections. Waiters are served from the top."), nameFilter("locks", contains), list);
  poll(2000, async () => {
    const { count, locks: shown, unreadable, is_cut } = await read("locks", { contains: fromText(contains) });
    show(
      list,
      h("p.soft", { role: "status" },
        shown.length < count && `${number(shown.length)} of `, counted(count, "lock"),
        unreadable > 0 && `; ${number(unreadable)} cannot be read by this user`,
        is_cut && ": search for others by name"),
      shown.map(card),
    );
  });
}
