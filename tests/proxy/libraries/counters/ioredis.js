// A counting client with ioredis and its default settings. redis_py.py describes what it does.

const readline = require("readline");
const Redis = require("ioredis");

const client = new Redis(`redis://${process.argv[2]}`);

async function push(form, key, ...elements) {
  if (form === "command") return client.rpush(key, ...elements);
  const pipeline = form === "transaction" ? client.multi() : client.pipeline();
  for (const element of elements) pipeline.rpush(key, element);
  for (const [error] of await pipeline.exec()) if (error) throw error;
}

async function main() {
  for await (const line of readline.createInterface({ input: process.stdin })) {
    console.log(await push(...line.split(" ")).then(() => "OK", (error) => error.message));
  }
  client.disconnect();
}

main();
