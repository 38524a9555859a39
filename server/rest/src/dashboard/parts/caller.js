// The user of the page, with the permissions on the node. The node enforces them. The page only
// hides what the node would refuse.

import { get, send } from "./api.js";

const LEVELS = ["read", "write", "admin"];

/** The caller, as the node describes it. */
export const caller = { is_served: false, is_administrator: false, grants: [] };

/** Loads the caller from the node. */
export async function loadCaller() {
  return Object.assign(caller, { key_grants: [] }, await get("v1/caller"));
}

export async function logIn(token) {
  window.sessionKey.set((await send("POST", "login", { token })).session_key);
  // These responses are from before the login.
  window.firstResponses.clear();
  await loadCaller();
}

export async function logOut() {
  try {
    Object.assign(caller, await send("POST", "logout"));
  } finally {
    window.sessionKey.set(null);
  }
}

/**
 * Returns the caller's grants in a bucket. `keys` is undefined for the whole bucket.
 * @param {string} bucket
 * @returns {{keys: string | undefined, level: number}[]}
 */
function grantsIn(bucket) {
  return [...caller.grants, ...(caller.key_grants ?? [])].flatMap((grant) => {
    const [, buckets, keys, allowed] = /^([^/]*)(?:\/(.*))?:([\w-]+)$/.exec(grant);
    const isFor = buckets.endsWith("*") ? bucket.startsWith(buckets.slice(0, -1)) : bucket === buckets;
    const isDatabase = buckets === "@redis" && /^(default|db([1-9]|1[0-5]))$/.test(bucket);
    return isFor || isDatabase ? [{ keys, level: LEVELS.indexOf(allowed) }] : [];
  });
}

/** Returns whether the caller may `read`, `write` or `admin` any keys of a bucket. */
export function may(permission, bucket) {
  return grantsIn(bucket).some(({ level }) => level >= LEVELS.indexOf(permission));
}

/**
 * Returns a prefix that the caller may read, encoded for a URL. It is empty for the whole bucket.
 * @param {string} bucket
 * @returns {string}
 */
export function grantedPrefix(bucket) {
  const { keys = "*" } = grantsIn(bucket).find(({ keys = "*", level }) => level >= 0 && keys.endsWith("*")) ?? {};
  return encodeURIComponent(keys.slice(0, -1)).replaceAll("%5Cx", "%");
}
