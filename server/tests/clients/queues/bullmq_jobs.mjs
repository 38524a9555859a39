// BullMQ, in the roles that journal.py describes. `measure ADDRESS COUNT` prints jobs a second.
import assert from "node:assert/strict";
import { appendFileSync, readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { setTimeout } from "node:timers/promises";
import { FlowProducer, Queue, QueueEvents, Worker } from "bullmq";

const CONCURRENCY = 50;
const [role, address, count] = process.argv.slice(2);
const parse = (text) => ({ host: text.split(":")[0], port: Number(text.split(":")[1]) });
const { SENTINELS, PASSWORD } = process.env;
const timeouts = { socketTimeout: 15_000, sentinelCommandTimeout: 1_000 };
const connection = SENTINELS
  ? { sentinels: SENTINELS.split(",").map(parse), name: "mymaster", password: PASSWORD, ...timeouts }
  : parse(address);
const report = (error) => console.error(error.message);
const queue = new Queue("jobs", { connection }).on("error", report);

async function perform({ name }) {
  appendFileSync("runs", `${name}\n`);
  if (name === "failing" || (name === "retried" && readFileSync("runs", "utf8").match(/retried/g).length === 1)) {
    throw new Error(name);
  }
  return name.toUpperCase();
}

async function work() {
  // A job stalls when the reply that delivers it is lost. By default, its second stall fails it.
  const recovery = process.env.FAILOVER ? { lockDuration: 10_000, stalledInterval: 5_000, maxStalledCount: 100 } : {};
  const worker = new Worker(queue.name, perform, { connection, concurrency: 2, autorun: false, ...recovery });
  process.once("SIGTERM", () => worker.close().then(() => process.exit()));
  await worker.on("error", report).run();
  // `run` returns before the worker has closed.
  await new Promise(() => {});
}

async function check() {
  const events = new QueueEvents(queue.name, { connection, lastEventId: "0" });
  const retry = { attempts: 2, backoff: 500 };
  const failing = await queue.add("failing", {}, retry);
  await assert.rejects(failing.waitUntilFinished(events), /failing/);
  const [parent, ...children] = Array.from({ length: 20 }, (_, number) => ({
    name: `plain-${number}`,
    queueName: queue.name,
    opts: { priority: number % 3 },
  }));
  const flow = await new FlowProducer({ connection }).add({ ...parent, children });
  const jobs = [flow.job, await queue.add("delayed", {}, { delay: 2_000 }), await queue.add("retried", {}, retry)];
  for (const job of jobs) assert.equal(await job.waitUntilFinished(events), job.name.toUpperCase());
  assert.equal(Object.keys(await flow.job.getChildrenValues()).length, children.length);
  assert.deepEqual(await queue.getJobCounts("completed", "failed", "active"), { completed: 22, failed: 1, active: 0 });
  await queue.obliterate();
  assert.equal(await queue.getCompletedCount(), 0);
}

async function large() {
  const bulk = new Queue("bulk", { connection });
  const jobs = Array.from({ length: 20_000 }, (_, number) => ({ name: "bulk", data: { number } }));
  for (const empty of [() => bulk.drain(), () => bulk.clean(0, 0, "wait")]) {
    await bulk.addBulk(jobs);
    assert.equal(await bulk.getWaitingCount(), jobs.length);
    await setTimeout(100);
    await empty();
    assert.equal(await bulk.getWaitingCount(), 0);
  }
  await largeFlows(bulk);
}

// BullMQ adds a flow in one transaction, with a script for each job, and removes it in one script.
async function largeFlows(bulk) {
  const job = (name) => ({ name, queueName: bulk.name });
  const children = Array.from({ length: 5_000 }, (_, number) => job(`child-${number}`));
  const producer = new FlowProducer({ connection });
  const removed = await producer.add({ ...job("parent"), children });
  assert.equal(await bulk.getWaitingCount(), children.length);
  await removed.job.remove();
  assert.equal(await bulk.getWaitingCount(), 0);

  const flow = await producer.add({ ...job("parent"), children });
  const worker = new Worker(bulk.name, async ({ name }) => name, { connection, concurrency: CONCURRENCY });
  while (!(await flow.job.isCompleted())) await setTimeout(200);
  assert.equal(Object.keys(await flow.job.getChildrenValues()).length, children.length);
  await worker.close();
}

// Each attempt has its own name, so that an earlier one cannot hide the loss of the last.
async function enqueue(line, attempt) {
  try {
    console.log((await queue.add(`${line}.${attempt}`, {})).name);
  } catch (error) {
    report(error);
    await setTimeout(100);
    await enqueue(line, attempt + 1);
  }
}

async function produce() {
  const lines = createInterface({ input: process.stdin })[Symbol.asyncIterator]();
  await concurrently(4, async () => {
    for await (const line of lines) await enqueue(line, 0);
  });
}

// The time runs from the first enqueuing to the last completion.
async function measure() {
  const worker = new Worker(queue.name, async () => {}, { connection, concurrency: CONCURRENCY });
  await Promise.all([queue.waitUntilReady(), worker.waitUntilReady()]);
  let [unsent, unfinished] = [Number(count), Number(count)];
  const finished = new Promise((resolve, reject) => {
    worker.on("completed", () => --unfinished === 0 && resolve()).on("error", reject);
  });
  const beganMs = performance.now();
  await concurrently(CONCURRENCY, async () => {
    while (unsent-- > 0) await queue.add("empty", {}, { removeOnComplete: true });
  });
  await finished;
  console.log(((1_000 * count) / (performance.now() - beganMs)).toFixed());
}

function concurrently(length, task) {
  return Promise.all(Array.from({ length }, task));
}

await { work, check, large, produce, measure }[role]();
process.exit();
