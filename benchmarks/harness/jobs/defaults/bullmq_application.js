// A BullMQ application with default settings, with which BullMQ does not retry failed jobs. It has
// the commands of application.py, and `work`.

const fs = require("fs");
const path = require("path");
const readline = require("readline");
const { setTimeout: sleep } = require("timers/promises");
const { Queue, Worker } = require("bullmq");
const { record } = require("../ledger.js");

const SENDERS = 4;
const GATE_POLL_MS = 100;
const DIRECTORY = path.dirname(process.env.JOBS_LEDGER);

const [host, port] = process.env.JOBS_SERVERS.split(":");
const connection = { host, port: Number(port) };

const log = (text) => console.log(`${new Date().toTimeString().slice(0, 8)} ${text}`);
const describe = (error) => `${error.message}${error.command ? ` (${error.command.name})` : ""}`;
const report = (error) => log(describe(error));
const openQueue = () => new Queue("jobs", { connection }).on("error", report);

async function perform({ data: job, id, stalledCounter }) {
  if (stalledCounter > 0) record("redelivered", job.number);
  record("started", job.number, process.env.JOBS_WORKER);
  await sleep(job.work_s * 1000);
  while (job.gate && !fs.existsSync(path.join(DIRECTORY, job.gate))) await sleep(GATE_POLL_MS);
  record("ran", job.number, id);
}

// BullMQ installs no signal handler. This is the graceful shutdown from its guide.
async function work() {
  const concurrency = Number(process.env.JOBS_CONCURRENCY);
  const worker = new Worker("jobs", perform, { connection, concurrency }).on("error", report);
  worker.on("stalled", (id) => log(`the job with id ${id} has stalled`));
  await new Promise((resolve) => process.once("SIGTERM", resolve));
  await worker.close();
}

// Pushes are not counted, because BullMQ gives each copy of a job its own id.
async function produce() {
  const queue = openQueue();
  const lines = readline.createInterface({ input: process.stdin })[Symbol.asyncIterator]();
  const sendAll = async () => {
    for await (const line of lines) {
      const job = JSON.parse(line);
      record("called", job.number);
      try {
        await queue.add("run", job, { delay: job.delay_s * 1000 });
        record("accepted", job.number, 1);
      } catch (error) {
        log(`job ${job.number}: ${describe(error)}`);
        record("rejected", job.number, 1);
      }
    }
  };
  await Promise.all(Array.from({ length: SENDERS }, sendAll));
}

async function inspect() {
  const queue = openQueue();
  for (const place of ["waiting", "delayed", "active", "failed"]) {
    for (const job of await queue.getJobs([place])) if (job) record("held", job.data.number, place);
  }
}

({ work, produce, inspect })[process.argv[2]]().then(() => process.exit());
