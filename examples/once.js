// Writes that take effect exactly once, with Node.js 26 and ioredis.
//
//     node once.js KEY 127.0.0.1:7001 127.0.0.1:7002 127.0.0.1:7003

const { setTimeout: sleep } = require("node:timers/promises");
const Redis = require("ioredis");

// Retry the same request after these errors. Your Lua scripts must not return them or
// SESSIONEXPIRED.
const TRY_AGAIN = /^(UNKNOWN|NOTEXECUTED|NOTLEADER|TOOMANYSESSIONS) /;

class Session {
  #addresses;
  #redis = null;
  #id = null;
  #seq = 0;
  #last = Promise.resolve();

  constructor(addresses) {
    this.#addresses = [...addresses];
  }

  // Writes run one at a time, in call order. Use several sessions for concurrent writes.
  write(...command) {
    const reply = this.#last.then(() => this.#write(command));
    this.#last = reply.catch(() => {});
    return reply;
  }

  close() {
    this.#redis?.disconnect();
    this.#redis = null;
  }

  async #write(command) {
    this.#id ??= await this.#untilAnswered("QUORATE.SESSION");
    const seq = ++this.#seq;
    try {
      return await this.#untilAnswered("ONCE", this.#id, seq, seq - 1, ...command);
    } catch (error) {
      if (!error.message.startsWith("SESSIONEXPIRED ")) throw error;
      this.#id = null;
      if (error.wasSentBefore) throw new Error("executed once or not at all", { cause: error });
      return this.#write(command);
    }
  }

  async #untilAnswered(...request) {
    for (let wasSentBefore = false; ; wasSentBefore = true) {
      this.#redis ??= new Redis(`redis://${this.#addresses[0]}`, {
        retryStrategy: null, // this loop does the retrying, on another node
        commandTimeout: 5000,
      }).on("error", () => {});
      try {
        return await this.#redis.call(...request);
      } catch (error) {
        if (error instanceof Redis.ReplyError && !TRY_AGAIN.test(error.message)) {
          throw Object.assign(error, { wasSentBefore });
        }
      }
      this.close();
      this.#addresses.push(this.#addresses.shift());
      await sleep(50);
    }
  }
}

async function main(key, ...addresses) {
  const session = new Session(addresses);
  for (let n = 0; n < 3; n++) console.log(await session.write("INCR", key));
  session.close();
}

main(...process.argv.slice(2));
