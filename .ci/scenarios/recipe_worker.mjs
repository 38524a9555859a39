// A program that uses the manual's recipes, for recipes.py. It has the arguments and the roles of recipe_worker.py.

import assert from "node:assert/strict";
import { appendFileSync, existsSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { Lock } from "./lock.mjs";
import { mirror } from "./mirror.mjs";
import { Client } from "./retry.mjs";

const [name, addresses, role, ...roleArguments] = process.argv.slice(2);
const client = new Client(addresses.split(",").map((address) => `http://${address}`));
const WRITERS = [0, 1, 2];
const PAUSE_MS = 50;

const report = (fields) => console.log(JSON.stringify(fields));
const mustStop = () => existsSync(`${name}.stop`);

async function write(writer) {
  const own = `${name}/${writer}`;
  let done = 0;
  while (!mustStop()) {
    const success = [
      ...[own, "copy/first", "copy/last"].map((key) => ({ increment: { key, by: 1 } })),
      { put: { key: `copy/kept/${own}/${done}`, value: `line\u2028${done}` } },
      { delete: { key: `copy/kept/${own}/${done - 2}` } },
      { put: { key: `copy/expiring/${own}/${done}`, value: "", ttl_ms: 200 } },
    ];
    const { results, version } = await client.txn({ success });
    const stored = Number(results[0].entry.value);
    done += 1;
    assert.equal(stored, done, `${done} writes have counted to ${stored}`);
    report({ writer, version });
    await sleep(PAUSE_MS);
  }
  return done;
}

async function count() {
  report({ counts: await Promise.all(WRITERS.map(write)) });
}

async function contend(key) {
  do {
    const lock = new Lock(client, key);
    assert(await lock.acquire());
    for (const step of ["enter", "leave"]) {
      appendFileSync(key, `${step} ${lock.token} ${name}\n`);
      await sleep(PAUSE_MS);
    }
    assert(await lock.release());
    report({ token: lock.token });
  } while (!mustStop());
}

async function hold(key, ttlS, waitS) {
  const lock = new Lock(client, key, ttlS * 1000);
  const acquired = await lock.acquire(waitS * 1000);
  report({ acquired, token: lock.token });
  if (!acquired) return;
  while (lock.isHeld() && !mustStop()) await sleep(PAUSE_MS);
  report({ held: lock.isHeld() });
  while (!mustStop()) await sleep(PAUSE_MS);
  report({ released: await lock.release() });
}

async function follow() {
  let known;
  let listings = 0;
  let highest = 0;
  let shown;
  for await (const { version, copy } of mirror(client, "copy/")) {
    assert(version >= highest, `version ${version} follows ${highest}`);
    assert.equal(copy.get("copy/first"), copy.get("copy/last"), `version ${version} has a part of a write`);
    highest = version;
    if (copy !== known) {
      listings += 1;
      known = copy;
    }
    report({ version, listings });
    if ((copy.get("copy/show") ?? shown) !== shown) {
      shown = copy.get("copy/show");
      report({ shown, keys: Object.fromEntries(copy) });
    }
  }
}

await { count, contend, hold, follow }[role](...roleArguments);
