// The page's entry point: handles the login, switches between sections and runs their polling.

import { hasLogin, isAlive, look, read, repeat, setLogin } from "./api.js";
import { clients } from "./clients.js";
import { drafts } from "./dialog.js";
import { h, show } from "./dom.js";
import { feeds } from "./feeds.js";
import { History, PERIOD_MS } from "./history.js";
import { keys } from "./keys.js";
import { locks } from "./locks.js";
import { loginForm } from "./login.js";
import { members } from "./members.js";
import { overview } from "./overview.js";
import { sentence } from "./parts.js";
import { slow } from "./slow.js";
import { snapshots } from "./snapshots.js";

// Each section has a label, a function that draws it, and the API calls of which a user needs one.
const SECTIONS = new Map([
  ["overview", ["Overview", overview, "cluster", "metrics"]],
  ["members", ["Members", members, "cluster"]],
  ["snapshots", ["Snapshots", snapshots, "cluster"]],
  ["clients", ["Clients", clients, "clients"]],
  ["slow", ["Slow", slow, "slow"]],
  ["keys", ["Keys", keys, "keys"]],
  ["locks", ["Locks", locks, "locks"]],
  ["feeds", ["Feeds", feeds, "feeds"]],
]);
const RETRY_MS = 2000;

const [main, nav, where, account, trouble, silence] =
  ["main", "nav", "#where", "#account", "#trouble", "#silence"].map((selector) => document.querySelector(selector));

let session = null; // user, node and cluster, with `history` and `end`; null before the login
let lastUser = null; // who has typed the drafts
let section = null; // name, `end`, and the listeners that the section has set

/** Runs a section's API call and shows any error. Returns whether polling should continue. */
async function attempt(signal, work) {
  try {
    await work();
    if (!signal.aborted) show(trouble);
  } catch (error) {
    if (signal.aborted) return false;
    if (error.status === 401) askForLogin();
    else show(trouble, sentence(error.message));
    return error.status !== 403; // each refusal is an entry of ACL LOG
  }
  return true;
}

function forbidden({ root }) {
  root.append(h("p.notice.plain", `The user ${session.user} may not see this section.`));
}

function openSection(isAfresh = true) {
  if (!session) return;
  const [wanted, parameters] = location.hash.slice(1).split("?");
  const allowed = new Map([...SECTIONS].filter(([, [, , ...calls]]) => calls.some((call) => session.may[call])));
  const name = SECTIONS.has(wanted) ? wanted : [...allowed.keys()][0];
  const query = new URLSearchParams(parameters);
  if (!isAfresh && section?.name === name && section.onQuery?.(query)) return;
  section?.end.abort();
  const opened = (section = { name, end: new AbortController() });
  const { signal } = opened.end;
  const [root, hadFocus] = [h("div.stack"), main.contains(document.activeElement)];
  main.replaceChildren(root);
  if (hadFocus) main.focus({ preventScroll: true });
  show(trouble);
  show(nav, [...allowed].map(([each, [label]]) =>
    h("a", { href: `#${each}`, "aria-current": each === name && "page" }, label)));
  (allowed.get(name)?.[1] ?? forbidden)({
    root,
    query,
    session,
    history: session.history,
    attempt: (work) => attempt(signal, work),
    poll: (periodMs, work) => repeat(periodMs, signal, async () => (await attempt(signal, work)) || opened.end.abort()),
    onQuery: (listener) => { opened.onQuery = listener; },
    onMetrics: (listener) => { (opened.onMetrics = listener)(session.metricsError); },
  });
}

/** Runs in every section, so that the charts have no gaps. */
async function collectMetrics(own) {
  try {
    own.history.add(await (await look("metrics")).text());
    own.metricsError = null;
  } catch (error) {
    own.metricsError = error;
    if (error.status === 401 && own === session) askForLogin();
    if (error.status === 403) own.end.abort();
  }
  if (own === session) section.onMetrics?.(own.metricsError);
}

/** Hides the section while the node is silent, because what it shows may no longer be true. */
async function checkNode() {
  const own = session;
  main.hidden = !(await isAlive()) && own !== null;
  trouble.hidden = main.hidden;
  if (!main.hidden) return show(silence);
  const link = (each) => h("li", h("a", { href: `${location.protocol}//${each.http_address}/` }, `The console of node ${each.id}`));
  return show(silence,
    h("h1", `Node ${own.node} does not answer`),
    h("p", "It may be stopped, frozen or out of your reach. This page keeps trying."),
    own.others.length > 0 && h("p", sentence(`The other nodes may still serve: \`quorate explain --servers ${own.others}\``)),
    h("ul", own.statuses.filter((each) => each.id !== own.node && each.http_address).map(link)));
}

async function readCluster() {
  const cluster = await read("cluster");
  this.statuses = cluster.statuses;
  this.others = cluster.members.filter((each) => each.id !== this.node).map((each) => each.client_address);
  return cluster;
}

function begin(found) {
  if (found.user !== lastUser) drafts.clear();
  lastUser = found.user;
  session?.end.abort();
  const own = (session = { ...found, statuses: [], readCluster, history: new History(), end: new AbortController() });
  document.title = `Node ${own.node} · ${own.cluster} · Quorate`;
  where.textContent = `node ${own.node} of ${own.cluster}`;
  account.textContent = hasLogin() ? `Log out ${own.user}` : "Log in";
  account.hidden = !hasLogin() && !own.has_other_users;
  openSection();
  if (own.may.metrics) repeat(PERIOD_MS, own.end.signal, () => collectMetrics(own));
  if (own.may.cluster) own.readCluster().catch(() => {}); // only to learn of the other consoles
}

function askForLogin() {
  session?.end.abort();
  section?.end.abort();
  session = section = null;
  setLogin(null);
  account.hidden = true;
  for (const element of [nav, where, trouble]) show(element);
  document.querySelector("dialog")?.close();
  main.replaceChildren(loginForm(begin));
  main.querySelector("[type=password]").focus();
}

account.onclick = () => {
  drafts.clear();
  askForLogin();
};
addEventListener("reopen", () => openSection());
addEventListener("hashchange", () => {
  document.querySelector("dialog")?.close();
  openSection(false);
});
repeat(PERIOD_MS, new AbortController().signal, checkNode);
const starting = new AbortController();
repeat(RETRY_MS, starting.signal, async () => {
  await attempt(starting.signal, async () => begin(await read("login")));
  if (session || main.querySelector(".login")) starting.abort();
});
