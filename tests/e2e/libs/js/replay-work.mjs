// BullMQ flows, bee-queue and ioredis with a plain URL and default settings, in rounds until the file `stop` exists.
// Any error ends the program, and so does a job or message that is lost or doubled, or a reconnection.

import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import BeeQueue from "bee-queue";
import { FlowProducer, QueueEvents, Worker } from "bullmq";
import Redis from "ioredis";
import { until } from "./common.mjs";

const url = process.env.E2E_REDIS_URL + (process.env.E2E_REDIS_PATH ?? "/6");
const PATIENCE = 120_000;
const fail = (error) => {
  console.error(error);
  process.exit(1);
};

async function rounds(play) {
  for (let number = 0; !existsSync("stop"); number++) {
    await play(number);
    console.log("round done");
    await new Promise((resume) => setTimeout(resume, 10));
  }
}

async function bullmq() {
  const connection = { url };
  const ran = [];
  const run = async (job) => {
    ran.push(job.data.n);
    return Object.values(await job.getChildrenValues()).reduce((sum, n) => sum + n, job.data.n);
  };
  const [flows, events] = [new FlowProducer({ connection }), new QueueEvents("flows", { connection })];
  for (const part of [flows, events, new Worker("flows", run, { connection })]) part.on("error", fail);
  await events.waitUntilReady();
  await rounds(async (number) => {
    const [parent, ...children] = [0, 1, 2].map((at) => ({ name: "add", queueName: "flows", data: { n: 3 * number + at } }));
    const { job } = await flows.add({ ...parent, children });
    assert.equal(await job.waitUntilFinished(events, PATIENCE), 9 * number + 3);
    assert.deepEqual(ran.splice(0).sort((a, b) => a - b), [0, 1, 2].map((at) => 3 * number + at));
  });
}

// The second queue finds the scripts loaded, so their sources never pass its machine.
async function bee() {
  const open = (url) => new BeeQueue("bees", { redis: { url } }).on("error", fail).ready();
  const [producer, worker] = [await open(url), await open(`${process.env.E2E_OTHER_URL}/6`)];
  const ran = [];
  worker.process(async (job) => ran.push(job.data.number));
  await rounds(async (number) => {
    await [producer, worker][number % 2].createJob({ number }).save();
    await until(() => ran.length, "the job runs", PATIENCE);
    assert.deepEqual(ran.splice(0), [number]);
  });
}

async function ioredis() {
  const [redis, subscriber] = [0, 1].map(() => new Redis(url).on("error", fail).on("reconnecting", () => fail("reconnecting")));
  const heard = [];
  subscriber.on("message", (_, message) => heard.push(Number(message)));
  await subscriber.subscribe("numbers");
  redis.defineCommand("count", { numberOfKeys: 1, lua: "return redis.call('INCR', KEYS[1])" });
  await rounds(async (number) => {
    // One connection carries them all at once.
    const replies = await Promise.all([
      redis.get("n"),
      redis.incr("n"),
      redis.multi().count("n").publish("numbers", number).exec(),
      redis.get("n"),
    ]);
    assert.deepEqual(
      [Number(replies[0]), replies[1], replies[2][0], Number(replies[3])],
      [2 * number, 2 * number + 1, [null, 2 * number + 2], 2 * number + 2],
    );
    await until(() => heard.length, "the message arrives", PATIENCE);
    assert.deepEqual(heard.splice(0), [number]);
  });
}

await { bee, bullmq, ioredis }[process.argv[2]]();
process.exit(0);
