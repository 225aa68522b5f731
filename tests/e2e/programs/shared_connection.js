// Usage: node shared_connection.js PACKAGE ADDRESS OTHER_ADDRESS
// 50 handlers increment and read counters on one connection, until the input ends. One more reads at another node.
// Prints JSON: the shared connection's requests in the order of sending, and the other node's reads.
const [name, address, otherAddress] = process.argv.slice(2);
const library = require(name);
const ignore = () => {};
const SCRIPT = "return redis.call('INCR', KEYS[1])";

const LIBRARIES = {
  ioredis: {
    connect: (at) => new library(`redis://${at}`).on("error", ignore),
    operations: (client) => [
      ["hash", 1, () => client.hincrby("hash", "count", 1)],
      ["hash", 0, async () => (await client.hgetall("hash")).count],
      ["list", 1, () => client.rpush("list", "x")],
      ["list", 0, async () => (await client.lrange("list", 0, -1)).length],
      ["string", 1, () => client.eval(SCRIPT, 1, "string")],
      ["string", 1, async () => (await client.multi().incr("string").get("string").exec())[1][1]],
    ],
  },
  redis: {
    connect: (at) => library.createClient({ url: `redis://${at}` }).on("error", ignore).connect(),
    operations: (client) => [
      ["hash", 1, () => client.hIncrBy("hash", "count", 1)],
      ["hash", 0, async () => (await client.hGetAll("hash")).count],
      ["list", 1, () => client.rPush("list", "x")],
      ["list", 0, async () => (await client.lRange("list", 0, -1)).length],
      ["string", 1, () => client.eval(SCRIPT, { keys: ["string"] })],
      ["string", 1, async () => (await client.multi().incr("string").get("string").exec())[1]],
    ],
  },
};

(async () => {
  const client = await LIBRARIES[name].connect(address);
  const other = await LIBRARIES[name].connect(otherAddress);
  const operations = [
    ...LIBRARIES[name].operations(client),
    ["string", 1, () => client.incr("string")],
    ["string", 0, () => client.get("string")],
  ];
  const requests = [];
  const elsewhere = [];
  const newest = { string: 0 };
  let running = true;
  let seed = 1;
  process.stdin.on("end", () => (running = false)).resume();

  async function handle() {
    while (running) {
      seed = (seed * 48271) % 2147483647;
      const [key, adds, send] = operations[seed % operations.length];
      const request = { key, adds };
      requests.push(request);
      try {
        request.value = newest[key] = Number((await send()) ?? 0);
      } catch (error) {
        request.error = String(error);
        await new Promise((resolve) => setTimeout(resolve, 100));
      }
    }
  }

  async function readElsewhere() {
    while (running) {
      const known = newest.string;
      elsewhere.push({ known, value: Number(await other.get("string")) });
    }
  }

  await Promise.all([readElsewhere(), ...Array.from({ length: 50 }, handle)]);
  process.stdout.write(JSON.stringify({ requests, elsewhere }), () => process.exit());
})();
