// Compares two states of a bucket with history, and writes their differences, as `drey revert` does.

import { get, send } from "../parts/api.js";
import { bytesOf, encode } from "./keys.js";

/** Expiry times that are closer count as equal, because replies only have the time that is left. */
const EXPIRY_ERROR_MS = 5000;
/** The limits of one write. A last key of any size still fits into a transaction. */
const WRITTEN_KEYS_MAX = 500;
const WRITTEN_BYTES_MAX = 900 << 10;
/** A history copies the replaced values. So many of their bytes count as one that is written. */
const REPLACED_PER_WRITTEN = 32;

const path = (bucket) => `v1/buckets/${encodeURIComponent(bucket)}`;

/** Returns the version of a moment, such as `10m ago`. */
export async function versionAt(bucket, at) {
  return (await get(`${path(bucket)}/keys`, { query: { at, keys_only: true, limit: 1 } })).at_version;
}

/** Yields the entries of a listing of the selected keys at a version. Keys and values stay as the node has sent them. */
async function* listed(listing, { bucket, prefix, key, signal }, at_version) {
  const range = key ? { start: { encoded: key }, end: { encoded: `${key}%00` } } : { prefix: prefix ? { encoded: prefix } : null };
  let next;
  do {
    const page = await get(`${path(bucket)}/${listing}`, { query: { ...range, at_version, next }, signal });
    const now = Date.now();
    for (const entry of page.entries) {
      yield { ...entry, bytes: bytesOf(entry.key), expires_ms: entry.ttl_ms ? now + entry.ttl_ms : null };
    }
    next = page.next;
  } while (next);
}

/** Yields the selected entries at a version, with their flags and what holds them. */
async function* entriesAt(selection, version) {
  const allFlagged = listed("flags", selection, version);
  let flagged = (await allFlagged.next()).value;
  for await (const entry of listed("keys", selection, version)) {
    while (flagged && order(flagged.bytes, entry.bytes) < 0) flagged = (await allFlagged.next()).value;
    yield flagged && order(flagged.bytes, entry.bytes) === 0 ? { ...flagged, ...entry } : { flags: "0", ...entry };
  }
}

function order(one, other) {
  const at = one.findIndex((byte, index) => byte !== other[index]);
  return at < 0 || at >= other.length ? one.length - other.length : one[at] - other[at];
}

function areEqual(one, other) {
  if (one.version === other.version) return true;
  const isSameValue = typeof one.value === "string" ? one.value === other.value : one.value.base64 === other.value.base64;
  return isSameValue && one.flags === other.flags && Math.abs((one.expires_ms ?? 0) - (other.expires_ms ?? 0)) < EXPIRY_ERROR_MS;
}

/**
 * Returns what a revert does with a key. What has ended must not come back, nor outlive its holder. A key with a time
 * to live may be a lock, so it only changes if it is named, or with `expiring`.
 */
function effectOf(before, after, { key, expiring }) {
  if (before && after && areEqual(before, after)) return "same";
  if (before?.is_held) return "held";
  if (after?.ttl_ms === 1 || after?.ends_with_holder) return "expired";
  if (before?.ttl_ms && !key && !expiring) return "expiring";
  if (!after) return "deleted";
  return before ? "changed" : "added";
}

/**
 * Yields `{ key, before, after, effect }` for each key that is in one of the states `from` and `to`
 * of `selection`, in the order of keys.
 */
export async function* compareStates(selection) {
  const olds = entriesAt(selection, selection.from);
  const news = entriesAt(selection, selection.to);
  let old = (await olds.next()).value;
  let fresh = (await news.next()).value;
  while (old || fresh) {
    const side = old && fresh ? order(old.bytes, fresh.bytes) : old ? -1 : 1;
    const before = side <= 0 ? old : null;
    const after = side >= 0 ? fresh : null;
    yield { key: (before ?? after).key, before, after, effect: effectOf(before, after, selection) };
    if (before) old = (await olds.next()).value;
    if (after) fresh = (await news.next()).value;
  }
}

/** Returns a key that does not begin with the prefix, if there is one. */
export async function keyOutside({ bucket, prefix, signal }) {
  for (const reverse of prefix ? [false, true] : []) {
    const { entries } = await get(`${path(bucket)}/keys`, { query: { keys_only: true, limit: 1, reverse }, signal });
    if (entries.length > 0 && !encode(bytesOf(entries[0].key)).startsWith(prefix)) return entries[0].key;
  }
}

/** Writes differences in batches, each only if its key is still as it was read. */
export class Writer {
  #waiting = [];
  #bytes = 0;
  written = 0;
  /** The number of keys that have changed meanwhile, and the first of them. */
  conflicts = 0;
  firstConflict = null;
  /** If it is set, keys are deleted only while this one exists. */
  remaining = null;

  constructor(bucket, hasDefaultTtl, hadDefaultTtl, version) {
    Object.assign(this, { bucket, hasDefaultTtl, hadDefaultTtl, version });
  }

  async push(difference) {
    const size = (entry) => (entry ? (entry.value.base64 ?? entry.value).length : 0);
    const { before, after } = difference;
    // The key is compared, written, and may lose a time to live.
    this.#bytes += 3 * (before ?? after).bytes.length + size(after) + size(before) / REPLACED_PER_WRITTEN;
    this.#waiting.push(difference);
    if (this.#waiting.length >= WRITTEN_KEYS_MAX || this.#bytes >= WRITTEN_BYTES_MAX) await this.flush();
  }

  async flush() {
    this.#bytes = 0;
    if (this.#waiting.length > 0) await this.#write(this.#waiting.splice(0));
  }

  /** Writes the differences at once. If a key has changed, finds it by halving them. */
  async #write(part) {
    const compare = part.map(({ key, before }) => ({ key, condition: { version_is: before?.version ?? 0 } }));
    const isGuarded = this.remaining !== null && part.some(({ after }) => !after);
    if (isGuarded) compare.push({ key: this.remaining, condition: { exists: true } });
    const success = part.flatMap((difference) => this.#operations(difference));
    const failure = isGuarded ? [{ get: this.remaining }] : [];
    const txn = { compare, success, failure, copies_default_ttls: this.hadDefaultTtl, flags_of_version: this.version };
    const { succeeded, results } = await send("POST", `${path(this.bucket)}/txn`, txn);
    if (succeeded) {
      this.written += part.length;
    } else if (isGuarded && !results[0].entry) {
      throw new Error("The bucket is protected, and somebody has deleted a key that was to remain in it.");
    } else if (part.length === 1) {
      this.conflicts++;
      this.firstConflict ??= part[0].key;
    } else {
      await this.#write(part.slice(0, part.length >> 1));
      await this.#write(part.slice(part.length >> 1));
    }
  }

  #operations({ key, after }) {
    if (!after) return [{ delete: { key } }];
    const { value, expires_ms } = after;
    if (expires_ms) return [{ put: { key, value, ttl_ms: Math.max(expires_ms - Date.now(), 1) } }];
    return this.hasDefaultTtl ? [{ put: { key, value } }, { expire: { key } }] : [{ put: { key, value } }];
  }
}
