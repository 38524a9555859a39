// Reads and writes single keys. Writes fail if another client has changed the key.

import { get, send } from "../parts/api.js";
import { bytesOf, decode, toJson } from "./keys.js";

const path = (bucket) => `v1/buckets/${encodeURIComponent(bucket)}`;

/** Reads a key. Returns null if it does not exist. With `keysOnly`, the value is omitted. */
export async function read(bucket, key, { keysOnly = false, signal } = {}) {
  const query = { key: { encoded: key }, keys_only: keysOnly };
  const { entries } = await get(`${path(bucket)}/keys`, { query, signal });
  return entries.length ? entry(entries[0]) : null;
}

function entry({ version, ttl_ms, value, collection }) {
  const expires_ms = ttl_ms && Date.now() + ttl_ms;
  return { version, expires_ms, collection, value: value === undefined ? null : bytesOf(value) };
}

/** Another client has changed the key. `current` is its new state, or null if it was deleted. */
export class Conflict extends Error {
  constructor(current) {
    super(current ? "somebody else has changed this key meanwhile" : "somebody else has deleted this key meanwhile");
    this.current = current;
  }
}

/**
 * Applies an operation if the key still has this version. 0 means that the key does not exist.
 * Returns the new version.
 */
async function change(bucket, key, version, operation) {
  const name = toJson(decode(key));
  const { succeeded, version: next } = await send("POST", `${path(bucket)}/txn`, {
    compare: [{ key: name, condition: { version_is: version } }],
    success: [operation(name)],
  });
  if (!succeeded) throw new Conflict(await read(bucket, key));
  return next;
}

/** Writes the value. Without `ttl_ms`, the key keeps its time to live. */
export function write(bucket, key, version, value, ttl_ms) {
  const ttl = ttl_ms ? { ttl_ms } : { keep_ttl: version !== 0 };
  return change(bucket, key, version, (name) => ({ put: { key: name, value: toJson(value), ...ttl } }));
}

export function remove(bucket, key, version) {
  return change(bucket, key, version, (name) => ({ delete: { key: name } }));
}

/** Changes the time to live. Without `ttl_ms`, the key never expires. */
export function expire(bucket, key, version, ttl_ms) {
  return change(bucket, key, version, (name) => ({ expire: { key: name, ttl_ms } }));
}
