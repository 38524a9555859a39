// Two servers of Socket.IO, each with one client. Usage: socket_io.mjs ADDRESS ADDRESS
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { createAdapter } from "@socket.io/redis-adapter";
import Redis from "ioredis";
import { Server } from "socket.io";
import { io } from "socket.io-client";

async function start(address) {
  const publisher = new Redis(`redis://${address}`);
  const subscriber = publisher.duplicate();
  const http = createServer().listen(0, "127.0.0.1");
  const server = new Server(http, { adapter: createAdapter(publisher, subscriber) });
  server.on("connection", (socket) => socket.join(address));
  await once(http, "listening");
  // The reply follows those to the adapter's subscriptions.
  await subscriber.ping();
  const client = io(`http://127.0.0.1:${http.address().port}`);
  await once(client, "connect");
  return { server, client, room: address };
}

const [first, second] = await Promise.all(process.argv.slice(2).map(start));
assert.equal(await first.server.of("/").adapter.serverCount(), 2);

const sent = Array.from({ length: 500 }, (_, number) => number);
const received = [];
second.client.on("number", (number) => received.push(number));
for (const number of sent) first.server.emit("number", number);
first.server.to(second.room).emit("bytes", Buffer.from([0, 255]));
assert.deepEqual(await once(second.client, "bytes"), [Buffer.from([0, 255])]);
assert.deepEqual(received, sent);

assert.equal((await second.server.fetchSockets()).length, 2);
first.server.on("double", (number, answer) => answer(2 * number));
assert.deepEqual(await second.server.serverSideEmitWithAck("double", 21), [42]);
process.exit(0);
