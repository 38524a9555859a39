// The user of the page, with the permissions on the node. The node enforces them. The page only
// hides what the node would refuse.

import { get, send } from "./api.js";

const LEVELS = ["read", "write", "admin"];

/** The caller, as the node describes it. */
export const caller = { is_served: false, is_administrator: false, grants: [] };

/** Loads the caller from the node. */
export async function loadCaller() {
  return Object.assign(caller, await get("v1/caller"));
}

export async function logIn(token) {
  Object.assign(caller, await send("POST", "login", { token }));
  // These responses are from before the login.
  window.firstResponses.clear();
}

export async function logOut() {
  Object.assign(caller, await send("POST", "logout"));
}

/** Returns whether the caller may `read`, `write` or `admin` a bucket. */
export function may(permission, bucket) {
  return caller.grants.some((grant) => {
    const [, buckets, allowed] = /^(.*):(\w+)$/.exec(grant);
    const isFor = buckets.endsWith("*") ? bucket.startsWith(buckets.slice(0, -1)) : bucket === buckets;
    return isFor && LEVELS.indexOf(allowed) >= LEVELS.indexOf(permission);
  });
}
