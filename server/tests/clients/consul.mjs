// Uses keys, a watch, a lock and a transaction through the npm package `consul`.

import assert from "node:assert/strict";
import { once } from "node:events";
import Consul from "consul";

const [host, port] = process.env.CONSUL_HTTP_ADDR.split(":");
const consul = new Consul({ host, port, defaults: { token: process.env.CONSUL_HTTP_TOKEN } });
const key = "npm/a b/é";

await consul.kv.del({ key: "npm/", recurse: true });
assert.equal(await consul.kv.get(key), undefined);
assert.equal(await consul.kv.set({ key, value: "1", flags: 7, cas: 0 }), true);
// The package returns this for a reply of `false`.
assert.equal(await consul.kv.set({ key, value: "2", cas: 0 }), undefined);
assert.equal((await consul.kv.get(key)).Flags, 7);
assert.equal(String(await consul.kv.get({ key, raw: true })), "1");
assert.deepEqual(await consul.kv.keys({ key: "npm/", separator: "/" }), ["npm/a b/"]);

const watch = consul.watch({ method: consul.kv.get, options: { key } });
await once(watch, "change");
const changed = once(watch, "change");
const { ID } = await consul.session.create({ ttl: "30s", lockdelay: "0s", behavior: "delete" });
assert.equal(await consul.kv.set({ key, value: "held", acquire: ID }), true);
assert.equal((await changed)[0].Session, ID);
watch.end();

assert.equal((await consul.session.renew(ID))[0].TTL, "30s");
const { Results } = await consul.transaction.create([{ KV: { Verb: "check-session", Key: key, Session: ID } }]);
assert.equal(Results[0].KV.LockIndex, 1);
await consul.session.destroy(ID);
assert.equal(await consul.kv.get({ key: "npm/", recurse: true }), undefined);
consul.destroy();
