// BullMQ on Redis's protocol or on PostgreSQL. Without arguments, this is the producer that
// application.py describes. With `work CONCURRENCY`, it is a worker.

const readline = require("readline");
const { Queue, Worker, createPostgresBackend, setDefaultBackendFactory } = require("bullmq");
const { record } = require("../ledger.js");

const { JOBS_CLIENT, JOBS_SERVERS, JOBS_SENDERS, JOBS_LOGIN = "" } = process.env;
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

function work(concurrency) {
  new Worker("jobs", async (job) => record("ran", job.data.number), { connection, concurrency });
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
