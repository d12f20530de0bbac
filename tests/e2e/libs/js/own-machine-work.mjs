// BullMQ's part of own_machine_work.py: a producer and a worker that go on after errors.

import { appendFileSync, existsSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { Queue, Worker } from "bullmq";
import { connection, resultTimeout } from "./site-settings.mjs";

const report = (error) => console.log("Traceback:", error);
const queue = new Queue("jobs", { connection }).on("error", report);
new Worker("jobs", async (job) => appendFileSync("bullmq.ran", `${job.data.n}\n`), { connection }).on("error", report);

for (let n = 0; !existsSync("stop"); n++) {
  try {
    const job = await queue.add("run", { n });
    appendFileSync("bullmq.sent", `${n}\n`);
    for (const deadline = Date.now() + 1000 * resultTimeout; !(await job.isCompleted()); await sleep(100)) {
      if (Date.now() > deadline) throw new Error("no result");
    }
    console.log("round done");
  } catch (error) {
    report(error);
  }
  await sleep(300);
}
process.exit(0);
