// A subscriber that prints its messages.
//
//     node subscriber.js HOST:PORT CHANNEL
//
// Like Action Cable, it reconnects once, and gives up if that connection ends before its
// subscription is confirmed. It announces no library, so the proxy knows nothing about it.

const Redis = require("ioredis");

const [address, channel] = process.argv.slice(2);
let attemptsLeft = 1;

const client = new Redis(`redis://${address}`, {
  protocol: 2,
  disableClientInfo: true,
  autoResubscribe: false,
  retryStrategy: () => (attemptsLeft-- > 0 ? 0 : null),
});

client.on("ready", async () => {
  await client.subscribe(channel);
  attemptsLeft = 1;
  console.log("subscribed");
});
client.on("message", (_channel, message) => console.log(`received ${message}.`));
client.on("error", (error) => console.log(error.message));
client.on("end", () => console.log("gave up"));
