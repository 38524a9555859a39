// The regions of a cluster, and what a forced promotion of a standby would lose.

import { h } from "../parts/dom.js";
import { duration, list } from "../parts/format.js";

function describeRole({ role, lag_ms }) {
  if (role === "primary") return "is the primary region.";
  if (role !== "standby") return "votes like all others.";
  if (lag_ms === null) return "is a standby, and its lag is unknown.";
  // The lag is rounded up, so that it stays true.
  const lag = duration(Math.max(1, Math.ceil(lag_ms / 1000)) * 1000);
  return `is a standby: a forced promotion would lose at most the writes of the last ${lag}.`;
}

/** Returns a sentence for each region. */
export function regionLines(regions = []) {
  const describe = (region) => `Region ${region.name} (${list(region.members)}) ${describeRole(region)}`;
  // The lag changes each second, which a screen reader must not announce.
  return regions.map((region) => h("p", { "aria-live": "off" }, describe(region)));
}
