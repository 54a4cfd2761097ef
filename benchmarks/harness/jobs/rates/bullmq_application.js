// BullMQ on Redis's protocol or on PostgreSQL. Without arguments, this is the producer that
// application.py describes. With `work CONCURRENCY`, it is a worker.

const fs = require("fs");
const readline = require("readline");
const { setTimeout: sleep } = require("timers/promises");
const { Queue, Worker, createPostgresBackend, setDefaultBackendFactory } = require("bullmq");
const { record } = require("../ledger.js");

const { JOBS_CLIENT, JOBS_SERVERS, JOBS_SENDERS, JOBS_GATE, JOBS_LOGIN = "" } = process.env;
const [username, password] = JOBS_LOGIN.split(":");
const servers = JOBS_SERVERS.split(",").map((server) => {
  const [host, port] = server.split(":");
  return { host, port: Number(port) };
});
// By default, PostgreSQL's pool would limit the concurrency to 10, and would close its connections
// while the other systems take their turns.
const pool = { max: 32, idleTimeoutMillis: 0 };
const connection = {
  proxy: { ...servers[0], username, password },
  Sentinel: { name: "mymaster", sentinels: servers },
  PostgreSQL: { ...servers[0], user: "postgres", migrate: true, ...pool },
}[JOBS_CLIENT];
if (JOBS_CLIENT === "PostgreSQL") setDefaultBackendFactory(createPostgresBackend);

async function run(job) {
  if (fs.existsSync(JOBS_GATE)) {
    record("started", job.data.number);
    while (fs.existsSync(JOBS_GATE)) await sleep(5);
  }
  record("ran", job.data.number);
}

function work(concurrency) {
  new Worker("jobs", run, { connection, concurrency });
}

function produce() {
  const queue = new Queue("jobs", { connection });
  const lines = readline.createInterface({ input: process.stdin })[Symbol.asyncIterator]();
  Array.from({ length: Number(JOBS_SENDERS) }, async () => {
    for await (const line of lines) {
      record("called", line);
      await queue.add("run", { number: Number(line) }, { removeOnComplete: true });
    }
  });
}

if (process.argv[2] === "work") work(Number(process.argv[3]));
else produce();
