// Adds jobs to the BullMQ queue "video", one of them prioritized and one more delayed: node queue-work.mjs URL JOBS
// Without JOBS, it runs a worker until it is killed.

import process from "node:process";
import { Queue, Worker } from "bullmq";

const [url, jobs] = process.argv.slice(2);
const connection = { url };
if (jobs) {
  const queue = new Queue("video", { connection });
  for (let number = 0; number < Number(jobs); number++) await queue.add("cut", {}, number ? {} : { priority: 5 });
  await queue.add("later", {}, { delay: 3_600_000 });
  await queue.close();
} else {
  new Worker("video", async () => {}, { connection }).on("error", console.error);
}
