// Lists, counts and deletes ranges of keys.

import { ask, get } from "../parts/api.js";
import { afterPrefix, bytesOf, encode } from "./keys.js";

/**
 * The keys of one request. It is enough for most levels of a tree, and little is wasted if all of
 * them are in one folder.
 */
const PAGE_KEYS = 200;

export const DELIMITERS = ["/", ":", ".", "|"];

const path = (bucket) => `v1/buckets/${encodeURIComponent(bucket)}/keys`;

function page(bucket, query, signal) {
  return get(path(bucket), { query: { keys_only: true, ...query }, signal });
}

const raw = (encoded) => (encoded ? { encoded } : null);

/**
 * Returns the keys with a prefix, with one item for each folder, and whether there are more than
 * `limit`. After a folder, the next request skips its remaining keys.
 */
export async function level(bucket, prefix, delimiter, limit, signal) {
  const nodes = [];
  const mark = encode(new TextEncoder().encode(delimiter));
  let start = null;
  while (nodes.length <= limit) {
    const { entries, next } = await page(bucket, { prefix: raw(prefix), start: raw(start), limit: PAGE_KEYS }, signal);
    for (const entry of entries) {
      const key = encode(bytesOf(entry.key));
      const end = mark ? key.indexOf(mark, prefix.length) : -1;
      const folder = end < 0 ? null : key.slice(0, end + mark.length);
      if (folder === null) nodes.push({ ...entry, key });
      else if (nodes.at(-1)?.folder !== folder) nodes.push({ folder });
    }
    if (!next) break;
    const last = nodes.at(-1);
    start = last.folder ? afterPrefix(last.folder) : `${last.key}%00`;
    if (start === null) break;
  }
  return { nodes: nodes.slice(0, limit), hasMore: nodes.length > limit };
}

/** Returns whether a filter has a `*`, which makes it a pattern. Otherwise, it is a prefix. */
export function isPattern(filter) {
  return filter.includes("%2A");
}

/** Like `level`, for the keys that match a pattern, without folders. */
export async function matches(bucket, pattern, limit, signal) {
  const nodes = [];
  let next;
  do {
    const found = await page(bucket, { match: raw(pattern), limit: limit + 1 - nodes.length, next }, signal);
    nodes.push(...found.entries.map((entry) => ({ ...entry, key: encode(bytesOf(entry.key)) })));
    next = found.next;
  } while (next && nodes.length <= limit);
  return { nodes: nodes.slice(0, limit), hasMore: nodes.length > limit };
}

/**
 * Returns the delimiter that most of a bucket's first keys contain. A dot is the last choice,
 * because the names of files, hosts and mailboxes have one.
 */
export async function commonDelimiter(bucket, signal) {
  const { entries } = await page(bucket, { limit: PAGE_KEYS }, signal);
  const keys = entries.map((entry) => entry.key).filter((key) => typeof key === "string");
  const uses = (delimiter) => keys.filter((key) => key.includes(delimiter)).length;
  const [best] = DELIMITERS.filter((one) => one !== ".").toSorted((one, other) => uses(other) - uses(one));
  return uses(best) === 0 && uses(".") > 0 ? "." : best;
}

/** Counts the keys with a prefix. Calls `onProgress` with the count so far. */
export function countKeys(bucket, prefix, onProgress, signal) {
  return countOf(bucket, { prefix: raw(prefix) }, onProgress, signal);
}

/** Counts the keys that match a pattern. */
export function countMatches(bucket, pattern, signal) {
  return countOf(bucket, { match: raw(pattern) }, () => {}, signal);
}

async function countOf(bucket, query, onProgress, signal) {
  let count = 0;
  let next;
  do {
    const found = await page(bucket, { ...query, count: true, next }, signal);
    count += found.count;
    next = found.next;
    onProgress(count);
  } while (next);
  return count;
}

/** Deletes the keys with a prefix in steps, since each step blocks other writes. */
export async function deleteKeys(bucket, prefix) {
  const query = prefix ? { prefix: raw(prefix), in_steps: true } : { all: true };
  let more;
  do {
    ({ more } = await (await ask("DELETE", path(bucket), { query })).json());
  } while (more);
}
