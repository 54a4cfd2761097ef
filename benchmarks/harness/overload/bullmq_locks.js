// Keeps COUNT jobs running for ever, and prints a line once all have started: HOST:PORT COUNT
const { Queue, Worker } = require("bullmq");

const [host, port] = process.argv[2].split(":");
const count = Number(process.argv[3]);
const connection = { host, port };
let started = 0;

function run() {
  if (++started === count) console.log("started");
  return new Promise(() => {});
}

new Queue("locks", { connection }).addBulk(Array(count).fill({ name: "wait", data: {} }));
new Worker("locks", run, { connection, concurrency: count }).on("error", () => {});
