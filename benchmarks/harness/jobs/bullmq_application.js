// BullMQ as its guide sets it up, with a short lock. It has the commands of application.py, and
// `work`. ledger.py describes the lines that it records.

const { setTimeout: sleep } = require("timers/promises");
const { Queue, Worker } = require("bullmq");
const { nowSeconds, record } = require("./ledger.js");

const SENDERS = 4;
const RETRY_MS = 100;
const JOB_MS = Number(process.env.JOBS_DURATION_S) * 1000;
const NO_JOB = -1;

const servers = process.env.JOBS_SERVERS.split(",").map((server) => {
  const [host, port] = server.split(":");
  return { host, port: Number(port) };
});
const throughSentinel = {
  name: "mymaster",
  sentinels: servers,
  sentinelCommandTimeout: 5000,
  failoverDetector: true, // for Redis, whose cut-off master does not close its connections
};
const connection = process.env.JOBS_CLIENT === "Sentinel" ? throughSentinel : servers[0];

const openQueue = () => new Queue("jobs", { connection }).on("error", report);

function report(error) {
  console.log(error.message);
  record("error", NO_JOB);
}

function work() {
  const run = async (job) => {
    if (job.stalledCounter > 0) record("redelivered", job.data.number);
    if (JOB_MS > 0) {
      record("started", job.data.number, process.pid);
      await sleep(JOB_MS);
    }
    record("ran", job.data.number, job.id);
  };
  const options = { connection, concurrency: 3, lockDuration: 8000, stalledInterval: 2000 };
  new Worker("jobs", run, options).on("error", report);
}

async function produce(first, count, seconds) {
  const start = nowSeconds();
  const sendShare = async (_, sender) => {
    let queue = openQueue();
    for (let index = sender; index < count; index += SENDERS) {
      const wait = start + (seconds * index) / count - nowSeconds();
      if (wait > 0) await sleep(wait * 1000);
      for (let calls = 1; ; calls++) {
        try {
          await queue.add("run", { number: first + index }, { removeOnComplete: true });
          record("accepted", first + index, calls);
          break;
        } catch (error) {
          report(error);
          queue.close().catch(report);
          await sleep(RETRY_MS);
          queue = openQueue();
        }
      }
    }
  };
  await Promise.all(Array.from({ length: SENDERS }, sendShare));
}

async function inspect() {
  const queue = openQueue();
  for (const place of ["waiting", "active", "failed"]) {
    for (const job of await queue.getJobs([place])) if (job) record("held", job.data.number, place);
  }
}

const [command, ...numbers] = process.argv.slice(2);
if (command === "work") work();
else ({ produce, inspect })[command](...numbers.map(Number)).then(() => process.exit());
