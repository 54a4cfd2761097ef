// Takes the same lock as Python's `clerk.lock(NAME)`, and holds it until Enter.
// It needs Node.js 26 and ioredis.
//
//     node lock.js NAME 127.0.0.1:7001 127.0.0.1:7002 127.0.0.1:7003

const { randomUUID } = require("node:crypto");
const { once } = require("node:events");
const { closeSync, openSync, readFileSync, readSync } = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");
const Redis = require("ioredis");

// Copy this file into your project. Every client runs the same script.
const SCRIPT = readFileSync(`${__dirname}/../src/quorate/client/core/coordination/lock.lua`);
const TTL_MS = 10_000;
const SAFE_MS = 0.9 * TTL_MS; // the clocks of this machine and of the cluster may drift apart
const TRY_AGAIN = /^(UNKNOWN|NOTEXECUTED|NOTLEADER|UNAVAILABLE) /;

// Waits for `ms`, or until the signal aborts.
const pause = (ms, signal) => sleep(ms, null, { signal }).catch(() => {});

// Asks the kernel, because the clones of a virtual machine share the state of `node:crypto`.
function randomSerial() {
  const serial = new BigUint64Array(1);
  const file = openSync("/dev/urandom");
  readSync(file, serial);
  closeSync(file);
  return serial[0];
}

// One attempt to get, hold and release a lock.
class Contender {
  #client = randomUUID();
  #id = `${this.#client}:${randomSerial()}`;
  #keys;
  #addresses;
  #connections = null;
  #granted = new AbortController();

  constructor(name, addresses) {
    const keys = ["holders", "queue", "leases"].map((part) => `quorate:lock:${name}:${part}`);
    this.#keys = [...keys, "quorate:locks"];
    this.#addresses = [...addresses];
  }

  // Calls `work(token, lost)` under the lock. The AbortSignal `lost` aborts before another client
  // can get the lock. If this process is paused, only the fencing token protects your data.
  async run(work) {
    const lost = new AbortController();
    const done = new AbortController();
    try {
      const lease = await this.#acquire();
      const renewing = this.#renew(lease, lost, AbortSignal.any([lost.signal, done.signal]));
      try {
        return await work(BigInt(lease.token), lost.signal);
      } finally {
        done.abort();
        await renewing;
        await this.#call("release", AbortSignal.timeout(TTL_MS)); // on failure, the lease expires
      }
    } finally {
      this.#disconnect();
    }
  }

  async #acquire() {
    for (;;) {
      this.#granted = new AbortController(); // before the call, so that no message is missed
      const reply = await this.#call("acquire");
      if (reply.state === "held" && performance.now() < reply.safeUntil) return reply;
      await pause(Math.min(reply.waitMs, TTL_MS / 3), this.#granted.signal);
    }
  }

  async #renew(lease, lost, stop) {
    const lose = (cause) => lost.abort(new Error("the lock is lost", { cause }));
    while (!stop.aborted) {
      const timer = setTimeout(lose, lease.safeUntil - performance.now());
      await pause(TTL_MS / 3, stop);
      const reply = await this.#call("renew", stop).catch(lose);
      clearTimeout(timer);
      if (reply?.state === "held" && reply.token === lease.token) lease = reply;
      else if (reply) lose();
    }
  }

  // Every script call is safe to retry, so this tries one node after another until `stop` aborts.
  async #call(action, stop) {
    const request = [...this.#keys, action, this.#id, TTL_MS, 1];
    while (!stop?.aborted) {
      try {
        if (!this.#connections) await this.#connect();
        const safeUntil = performance.now() + SAFE_MS; // measure the lease from the send time
        const reply = await this.#connections.calls.eval(SCRIPT, this.#keys.length, ...request);
        const [state, token, waitMs] = Array.isArray(reply) ? reply : [];
        return { state, token, waitMs, safeUntil };
      } catch (error) {
        if (error instanceof Redis.ReplyError && !TRY_AGAIN.test(error.message)) throw error;
      }
      this.#disconnect();
      this.#addresses.push(this.#addresses.shift());
      await sleep(50);
    }
  }

  async #connect() {
    const options = { retryStrategy: null, commandTimeout: 2000, enableReadyCheck: false };
    const open = () => new Redis(`redis://${this.#addresses[0]}`, options).on("error", () => {});
    const wake = () => this.#granted.abort();
    this.#connections = { calls: open(), grants: open().on("message", wake).on("end", wake) };
    await this.#connections.grants.subscribe(`quorate:grants:${this.#client}`);
  }

  #disconnect() {
    for (const each of Object.values(this.#connections ?? {})) each.disconnect();
    this.#connections = null;
  }
}

async function main(name, ...addresses) {
  await new Contender(name, addresses).run(async (token, lost) => {
    console.log(`holding with token ${token}`);
    await once(process.stdin, "data", { signal: lost }).finally(() => process.stdin.destroy());
  });
  console.log("released");
}

main(...process.argv.slice(2));
