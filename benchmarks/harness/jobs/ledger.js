// Appends lines to the ledger from Node.js. ledger.py describes the lines.

const fs = require("fs");

const nowSeconds = () => Number(process.hrtime.bigint()) / 1e9;

function record(event, job, detail = "-") {
  fs.appendFileSync(process.env.JOBS_LEDGER, `${nowSeconds()} ${event} ${job} ${detail}\n`);
}

module.exports = { nowSeconds, record };
