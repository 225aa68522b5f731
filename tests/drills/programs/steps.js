// Programs on ioredis: `node steps.js sessions URL` or `node steps.js bullmq URL PATH`.
// Each takes a step for every number on standard input, and prints "ok" or the error.
const assert = require("node:assert");
const { appendFileSync } = require("node:fs");
const { createInterface } = require("node:readline");
const { setTimeout: pause } = require("node:timers/promises");
const Redis = require("ioredis");

const HANDLERS = 20;
const report = (error) => console.error(String(error));

function sessions(url) {
  const redis = new Redis(url).on("error", report);
  const saved = Array(HANDLERS).fill(0);

  async function handle(user, number) {
    await pause(3 * user); // requests keep arriving while others are in flight
    assert(Number(await redis.get(`session:${user}`)) >= saved[user], "a saved session is lost");
    await redis.set(`session:${user}`, number, "EX", 3600);
    saved[user] = number;
  }

  return (number) => Promise.all(saved.map((_, user) => handle(user, number)));
}

function bullmq(url, path) {
  const { Queue, Worker } = require("bullmq");
  const options = { connection: { url } };
  new Worker("jobs", async (job) => appendFileSync(path, `${job.name}\n`), options).on("error", report);
  const queue = new Queue("jobs", options).on("error", report);
  return (number) => queue.add(String(number), {});
}

async function main(program, ...args) {
  const step = { sessions, bullmq }[program](...args);
  for await (const line of createInterface({ input: process.stdin })) {
    console.log(await step(Number(line)).then(() => "ok", String));
  }
  process.exit();
}

main(...process.argv.slice(2));
