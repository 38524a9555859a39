// The health of the cluster in one sentence, with an explanation.

import { h, icon } from "../parts/dom.js";
import { count, duration, list } from "../parts/format.js";
import { headline } from "./findings.js";

/** Returns the state of a member, as seen from the node that served the page. */
export function stateOf({ member, node }) {
  if (!member.reachable) return { name: "gone", word: "gone", level: "bad", why: "There is no connection to it." };
  if (!node) return { name: "suspect", word: "suspect", level: "warn", why: "It is connected, but does not answer." };
  if (member.role === "leaving")
    return { name: "alive", word: "leaving", level: "warn", why: "It is about to leave the cluster." };
  if (member.role === "learner")
    return { name: "alive", word: "joining", level: "warn", why: "It is copying the data." };
  return { name: "alive", word: "alive", level: "good", why: "It is connected, and answers." };
}

const be = (names) => (names.length === 1 ? "is" : "are");

/** Returns the level, the sentence and its explanation for the most serious problem. */
function assess(nodes, groups, findings) {
  const named = (test) => nodes.filter(test).map(({ member }) => member.name);
  const gone = named((node) => stateOf(node).name === "gone");
  const silent = named((node) => stateOf(node).name === "suspect");
  const missing = [
    gone.length > 0 && `${list(gone)} ${be(gone)} gone`,
    silent.length > 0 && `${list(silent)} ${silent.length === 1 ? "does" : "do"} not answer`,
  ].filter(Boolean);

  const leaderless = groups.filter((group) => !group.leader).length;
  if (leaderless > 0) {
    const sentence = `${count(leaderless)} of ${count(groups.length)} groups have no leader`;
    const why = missing.length > 0 ? ` ${list(missing)}.` : "";
    return ["bad", sentence, `Their buckets wait until a majority of the nodes is there.${why}`];
  }
  if (missing.length > 0) {
    return ["warn", list(missing), "The others are a majority: all buckets can be read and written."];
  }
  const leaders = `All ${count(groups.length)} groups have a leader.`;
  const warnings = findings.filter((finding) => !finding.is_notice);
  if (warnings.length > 1) return ["warn", `${count(warnings.length)} things need attention`, leaders];
  if (warnings.length === 1) return ["warn", headline(warnings[0]), leaders];
  if (nodes.length === 1) {
    return ["good", `${nodes[0].member.name} is alive, and alone`, `${leaders} Other nodes can join at any time.`];
  }
  return ["good", nodes.length === 2 ? "Both nodes are alive" : `All ${count(nodes.length)} nodes are alive`, leaders];
}

export function describeBackup(backup) {
  const age = duration(Math.max(1, Math.ceil(backup.age_ms / 1000)) * 1000);
  const state = backup.latest_ms ? `has all writes up to ${age} ago` : "has no full backup that the nodes know of";
  const sentences = [
    `The backup in ${backup.place} ${state}.`,
    backup.problem && `Problem: ${backup.problem}.`,
    backup.verified_ms ? `It was last verified on ${new Date(backup.verified_ms).toLocaleString()}.` : "No verification has succeeded yet.",
    backup.verification_failure && `The last verification failed: ${backup.verification_failure}.`,
  ];
  return sentences.filter(Boolean).join(" ");
}

export function summary(nodes, groups, backup, findings) {
  const [level, sentence, meaning] = assess(nodes, groups, findings);
  // With `elementtiming`, browsers report when the sentence is painted. The acceptance test reads this.
  const text = h("span", { elementtiming: "summary" }, sentence);
  // The age changes each second, which a screen reader must not announce.
  const backupLine = backup && h("p", { "aria-live": "off" }, describeBackup(backup));
  return [h("h1", { class: level }, icon(level), text), h("p", {}, meaning), backupLine];
}
