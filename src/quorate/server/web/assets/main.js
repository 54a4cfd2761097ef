// The page's entry point: handles the login, switches between sections and runs their polling.

import { hasLogin, look, read, repeat, setLogin } from "./api.js";
import { clients } from "./clients.js";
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

const SECTIONS = new Map([
  ["overview", ["Overview", overview]],
  ["members", ["Members", members]],
  ["snapshots", ["Snapshots", snapshots]],
  ["clients", ["Clients", clients]],
  ["slow", ["Slow", slow]],
  ["keys", ["Keys", keys]],
  ["locks", ["Locks", locks]],
  ["feeds", ["Feeds", feeds]],
]);
const RETRY_MS = 2000;

const [main, nav, where, account, trouble] =
  ["main", "nav", "#where", "#account", "#trouble"].map((selector) => document.querySelector(selector));

let session = null; // user, node and cluster, with `history` and `end`; null before the login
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

function openSection() {
  if (!session) return;
  const [wanted, parameters] = location.hash.slice(1).split("?");
  const name = SECTIONS.has(wanted) ? wanted : "overview";
  const query = new URLSearchParams(parameters);
  if (section?.name === name && section.onQuery?.(query)) return;
  section?.end.abort();
  const opened = (section = { name, end: new AbortController() });
  const { signal } = opened.end;
  const [root, hadFocus] = [h("div.stack"), main.contains(document.activeElement)];
  main.replaceChildren(root);
  if (hadFocus) main.focus({ preventScroll: true });
  show(trouble);
  show(nav, [...SECTIONS].map(([each, [label]]) =>
    h("a", { href: `#${each}`, "aria-current": each === name && "page" }, label)));
  SECTIONS.get(name)[1]({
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

function begin(found) {
  session?.end.abort();
  const own = (session = { ...found, history: new History(), end: new AbortController() });
  document.title = `Node ${own.node} · ${own.cluster} · Quorate`;
  where.textContent = `node ${own.node} of ${own.cluster}`;
  account.textContent = hasLogin() ? `Log out ${own.user}` : "Log in";
  account.hidden = !hasLogin() && !own.has_other_users;
  openSection();
  repeat(PERIOD_MS, own.end.signal, () => collectMetrics(own));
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

account.onclick = askForLogin;
addEventListener("hashchange", openSection);
const starting = new AbortController();
repeat(RETRY_MS, starting.signal, async () => {
  await attempt(starting.signal, async () => begin(await read("login")));
  if (session || main.querySelector(".login")) starting.abort();
});
