// Sends one long pipeline with ioredis and its default settings. See redis_py.py.

const Redis = require("ioredis");

const [address, count, size] = process.argv.slice(2);
const client = new Redis(`redis://${address}`);
const pipeline = client.pipeline();
for (let number = 0; number < count; number++) pipeline.rpush("l", String(number).padStart(size));
pipeline.exec().then((replies) => {
  console.log(replies.map(([error, length]) => (error ? error.message : length)).join("\n"));
  client.disconnect();
});
