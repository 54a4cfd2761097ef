// What an application does with BullMQ, with its default settings: ACTION HOST:PORT [ARGUMENT]
const fs = require("fs");
const { once } = require("events");
const { setTimeout: pause } = require("timers/promises");
const { FlowProducer, Queue, Worker } = require("bullmq");

const [action, server, argument] = process.argv.slice(2);
const [host, port] = server.split(":");
const connection = { host, port };
const queue = new Queue("notifications", { connection });
const data = { to: "user@example.org", template: "welcome" };

function work(name, processor, options) {
  const worker = new Worker(name, processor, { connection, ...options });
  return worker.on("error", (error) => console.error(error.message));
}

const actions = {
  sample: () => queue.add("send", data, { jobId: "sample" }),
  drain: () => queue.drain(),
  obliterate: () => queue.obliterate(),
  async trim() {
    const worker = work(queue.name, async () => {}, { removeOnComplete: { count: 1000 } });
    await new Promise((resolve) => worker.on("completed", resolve));
  },
  async due() {
    const worker = work(queue.name, async () => {});
    while (await queue.getDelayedCount()) await pause(200);
    await worker.close();
  },
  flow() {
    const child = () => ({ name: "send", queueName: queue.name, data });
    const children = Array.from({ length: Number(argument) }, child);
    return new FlowProducer({ connection }).add({ name: "all", queueName: "reports", children });
  },
  // Runs one job until the file `end` exists, and notes each start.
  async bystander() {
    await new Queue("bystander", { connection }).add("wait", {});
    const worker = work("bystander", async () => {
      fs.appendFileSync(`${argument}/BullMQ`, "started\n");
      while (!fs.existsSync(`${argument}/end`)) await pause(100);
    });
    worker.on("completed", () => fs.appendFileSync(`${argument}/BullMQ`, "completed\n"));
    await once(process, "SIGTERM");
  },
};

actions[action]().then(
  () => process.exit(),
  (error) => {
    console.error(error.message);
    process.exit(1);
  },
);
