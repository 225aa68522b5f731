// Usage: node cluster_client.js PACKAGE HOST PORT
// Increments the key on each line of the input, and prints the new value or the error.
const [name, host, port] = process.argv.slice(2);
const library = require(name);
const ignore = () => {};

const connect = {
  "ioredis": () => new library.Cluster([{ host, port }]).on("error", ignore),
  "redis": () => library.createCluster({ rootNodes: [{ url: `redis://${host}:${port}` }] }).on("error", ignore).connect(),
  "@valkey/valkey-glide": () => {
    library.Logger.init("off");
    return library.GlideClusterClient.createClient({ addresses: [{ host, port: +port }], requestTimeout: 10000 });
  },
};

(async () => {
  const client = await connect[name]();
  for await (const key of require("readline").createInterface({ input: process.stdin })) {
    console.log(await client.incr(key).then(String, (error) => JSON.stringify(String(error))));
  }
  process.exit();
})();
