// Adds jobs to a BullMQ queue while one worker runs them: node bench-bullmq.mjs PORT JOBS
// Prints the seconds from the first job to the last, and fails unless each job ran once.

import assert from "node:assert/strict";
import process from "node:process";
import { Queue, Worker } from "bullmq";

const [port, jobs] = process.argv.slice(2).map(Number);
const PRODUCERS = 4;
const connection = { host: "127.0.0.1", port };
const fail = (error) => {
  console.error(error);
  process.exit(1);
};

const ran = [];
const queue = new Queue("bench", { connection }).on("error", fail);
const run = async (job) => ({ sent: ran.push(job.data.number) });
const worker = new Worker("bench", run, { connection, concurrency: 16 }).on("error", fail);
let completed = 0;
const finished = new Promise((resume) => worker.on("completed", () => ++completed === jobs && resume()));
await Promise.all([queue.waitUntilReady(), worker.waitUntilReady()]);

const began = performance.now();
let next = 0;
async function produce() {
  while (next < jobs) {
    const data = { number: next++, to: "someone@example.com", text: "x".repeat(200) };
    await queue.add("mail", data, { attempts: 3, removeOnComplete: 1000 });
  }
}
await Promise.all([finished, ...Array.from({ length: PRODUCERS }, produce)]);
console.log((performance.now() - began) / 1000);
assert.deepEqual([ran.length, new Set(ran).size], [jobs, jobs]);
await worker.close();
await queue.close();
