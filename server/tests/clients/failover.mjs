// Writes through a client of Node.js for ever, and prints a line for each success.
// usage: failover.mjs CLIENT, with the variables ADDRESSES and PASSWORD
import { setTimeout } from "node:timers/promises";
import { Cluster, Redis } from "ioredis";
import { createCluster, createSentinel } from "redis";

const name = process.argv[2];
const password = process.env.PASSWORD;
const nodes = process.env.ADDRESSES.split(",").map((address) => {
  const [host, port] = address.split(":");
  return { host, port: Number(port) };
});
const report = (error) => console.error(String(error));
const connected = async (client) => {
  await client.on("error", report).connect();
  return client;
};
const timeouts = { socketTimeout: 15_000, sentinelCommandTimeout: 1_000 };
const clients = {
  "ioredis-sentinel": () => new Redis({ sentinels: nodes, name: "any-name", password, ...timeouts }).on("error", report),
  "ioredis-cluster": () => new Cluster(nodes, { redisOptions: { password } }).on("error", report),
  "node-redis-sentinel": () =>
    connected(createSentinel({ name: "any-name", sentinelRootNodes: nodes, nodeClientOptions: { password } })),
  "node-redis-cluster": () =>
    connected(createCluster({ rootNodes: nodes.map((socket) => ({ socket })), defaults: { password } })),
};
const client = await clients[name]();
for (;;) {
  await client.incr(name).then(console.log, report);
  await setTimeout(50);
}
