// A subscriber with default settings. It prints the same lines as the one in redis_py.py.
//
//     node subscriber.js ioredis|node-redis proxy|Sentinel ADDRESS...

const CHANNEL = "numbered-messages";
const [library, client, ...addresses] = process.argv.slice(2);
const url = `redis://${addresses[0]}`;
const sentinels = addresses.map((address) => {
  const [host, port] = address.split(":");
  return { host, port: Number(port) };
});

// The libraries report disconnects differently, or not at all, so this watches their sockets.
require("node:diagnostics_channel").subscribe("net.client.socket", ({ socket }) => {
  socket.on("data", function findConfirmation(data) {
    if (!data.includes(CHANNEL)) return;
    socket.off("data", findConfirmation);
    socket.on("close", () => console.log("disconnected"));
    console.log("subscribed");
  });
});

const subscribers = {
  async ioredis() {
    const Redis = require("ioredis");
    const redis = new Redis(client === "proxy" ? url : { name: "mymaster", sentinels });
    redis.on("error", (error) => console.error(String(error)));
    redis.on("message", (_, message) => console.log(message));
    await redis.subscribe(CHANNEL);
  },
  async "node-redis"() {
    const { createClient, createSentinel } = require("redis");
    const redis =
      client === "proxy"
        ? createClient({ url })
        : createSentinel({ name: "mymaster", sentinelRootNodes: sentinels });
    redis.on("error", (error) => console.error(String(error)));
    await redis.connect();
    await redis.subscribe(CHANNEL, (message) => console.log(message));
  },
};

subscribers[library]();
