// Calls the node's API. The login is kept only in memory, so leaving the page logs out.

import { utf8 } from "./bytes.js";

const POLL_TIMEOUT_MS = 15_000;
const ALIVE_TIMEOUT_MS = 2500;
let loginHeaders = null;

export function setLogin(login) {
  loginHeaders = login && {
    Authorization: `Basic ${btoa(utf8(`:${login.password}`))}`,
    "Quorate-User": encodeURIComponent(login.user),
  };
}

export const hasLogin = () => loginHeaders !== null;

/** Whether the node's process answers. Unlike a call, this never waits for the cluster. */
export const isAlive = () =>
  fetch("livez", { signal: AbortSignal.timeout(ALIVE_TIMEOUT_MS) }).then((response) => response.ok, () => false);

/** Returns the response, or throws an error with the node's message and the HTTP status. */
export async function call(name, parameters = {}, signal = null) {
  const headers = { "Content-Type": "application/json", ...loginHeaders };
  const request = { method: "POST", headers, body: JSON.stringify(parameters), signal };
  const response = await fetch(`api/${name}`, request).catch(() => {
    throw new Error("This node does not answer.");
  });
  if (response.ok) return response;
  throw Object.assign(new Error((await response.text()).trim()), { status: response.status });
}

/** Like `call`, for requests that the node answers immediately. */
export const look = (name, parameters) => call(name, parameters, AbortSignal.timeout(POLL_TIMEOUT_MS));

export const read = async (name, parameters) => (await look(name, parameters)).json();

/** Repeats `work` while the page is visible, until `signal` is aborted. */
export async function repeat(periodMs, signal, work) {
  while (!signal.aborted) {
    if (!document.hidden) await work();
    await new Promise((resolve) => setTimeout(resolve, periodMs));
  }
}
