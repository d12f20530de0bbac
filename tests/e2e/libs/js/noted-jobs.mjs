// The same as noted_jobs.py, for BullMQ. Without arguments, it runs a worker until it is killed.

import { appendFileSync } from "node:fs";
import process from "node:process";
import { Queue, Worker } from "bullmq";

const [delay, ...texts] = process.argv.slice(2);
const connection = { url: `${process.env.E2E_SERVER}/4` };
if (delay) {
  const queue = new Queue("notes", { connection });
  for (const [number, text] of texts.entries()) {
    await queue.add("note", { text: `bullmq ${text}` }, { delay: 1000 * Number(delay), priority: number % 2 });
  }
  await queue.close();
} else {
  const note = async (job) => appendFileSync(process.env.E2E_NOTES, `${job.data.text}\n`);
  new Worker("notes", note, { connection }).on("error", console.error);
}
