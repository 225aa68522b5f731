// BullMQ with its defaults. `add COUNT` adds jobs in bulks and prints their rate, and `work CONCURRENCY` runs them.

const { Queue, Worker } = require("bullmq");

const BULK_JOBS = 100;
const connection = { host: "127.0.0.1", port: Number(process.env.BENCH_PORT) };
const job = { name: "empty", data: { text: "x".repeat(100) } };

async function add(count) {
  const queue = new Queue("default", { connection });
  await queue.add(job.name, job.data); // connects, and loads the script
  const began = performance.now();
  for (let left = count - 1; left > 0; left -= BULK_JOBS) {
    await queue.addBulk(Array(Math.min(left, BULK_JOBS)).fill(job));
  }
  console.log(((count - 1) * 1000) / (performance.now() - began));
  await queue.close();
}

function work(concurrency) {
  new Worker("default", async () => 1, { connection, concurrency }).on("error", (error) => {
    console.error(error);
    process.exit(1);
  });
}

const [action, number] = process.argv.slice(2);
(action === "add" ? add : work)(Number(number));
