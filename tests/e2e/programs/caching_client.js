// node-redis with its cache: `node caching_client.js HOST:PORT`. Reads keys from standard input, and prints their values.
const { createClient } = require("redis");
const { createInterface } = require("node:readline");

async function main() {
  const client = createClient({ url: `redis://${process.argv[2]}`, RESP: 3, clientSideCache: {} });
  client.on("error", () => {}); // it reconnects by itself
  await client.connect();
  for await (const key of createInterface({ input: process.stdin })) {
    console.log(await client.get(key).catch(() => "error"));
  }
}

main();
