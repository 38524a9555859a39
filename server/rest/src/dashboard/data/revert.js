// The dialogs of a revert: the state to return to, what would change, and what was done.

import { get } from "../parts/api.js";
import { check, dialog, field } from "../parts/dialog.js";
import { h, notice, render } from "../parts/dom.js";
import { count, counted, moment } from "../parts/format.js";
import { errorMessage } from "../parts/problem.js";
import { bytesOf, encode, printable } from "./keys.js";
import { Objects } from "./objects.js";
import { compareStates, keyOutside, versionAt, Writer } from "./states.js";

const SHOWN_MAX = 50;
const PROGRESS_KEYS = 1000;
const EFFECTS = { added: "comes back", changed: "changes", deleted: "is deleted" };
const LEFT_OUT = {
  expired: "whose earlier value has expired, or had a lease",
  held: "that a lease or a lock holds",
  expiring: "with a time to live, which may be locks",
};
const WOULD_BE_EMPTY = "This bucket is protected, and the revert would leave it empty.";

const describe = (bucket, signal) => get(`v1/buckets/${encodeURIComponent(bucket)}`, { signal });
const nameOf = (key) => printable(encode(bytesOf(key)));
const leftOut = (counts) =>
  Object.entries(LEFT_OUT).flatMap(([effect, why]) => (counts[effect] ? `Not reverted: ${counted(counts[effect], "key")} ${why}.` : []));

/** Gives the keys with a prefix the values of an earlier state, after it has shown the changes. */
export async function revert(bucket, prefix) {
  const which = prefix ? ["The keys that begin with ", h("code", {}, printable(prefix))] : `All keys of ${bucket}`;
  const reach = h("span", {}, "");
  const when = h("input", { name: "to", required: true, autocomplete: "off", placeholder: "10m ago" });
  const versions = await dialog({
    title: "Revert",
    fields: [
      h("p", {}, which, " get the values of an earlier state. You see the changes first."),
      field("Return to", when, ["A version, or a time such as 10m ago or 2026-12-24T18:30:00Z. ", reach]),
      check("Also keys that have a time to live now", { name: "expiring" }, "Such a key may be a lock, which would get a second holder."),
    ],
    label: "Show the changes",
    prepare: async (_, signal) => {
      const { history } = await describe(bucket, signal);
      if (!history) throw new Error("This bucket keeps no history any more.");
      const { first_version, first_ms, version } = history;
      render(reach, `The history has the versions ${first_version} to ${version}, since ${moment(first_ms)}.`);
      return true;
    },
    action: async ({ to, expiring }) => ({
      to: await versionAt(bucket, to.trim()),
      from: await versionAt(bucket, "now"),
      expiring: Boolean(expiring),
    }),
  });
  if (!versions) return;
  const result = await confirm({ bucket, prefix, ...versions });
  if (result) await dialog({ title: result.title, fields: result.sentences.map((sentence) => h("p", {}, sentence)) });
}

/** Shows the changes, and writes them if the user agrees. */
function confirm(states) {
  const summary = h("p", { role: "status" }, "Comparing…");
  const list = h("ul", { class: "key-list", "aria-label": "Changes" });
  const notes = h("p", { class: "note" });
  let selection;
  let plan;
  return dialog({
    title: `Revert to version ${states.to}?`,
    fields: [summary, list, notes],
    label: "Revert",
    isDangerous: true,
    prepare: async (submit, signal) => {
      selection = { ...states, signal };
      plan = await makePlan(selection, (keys) => render(summary, `Comparing: ${count(keys)} keys so far…`));
      const { added, changed, deleted } = plan.counts;
      const total = added + changed + deleted;
      const numbers = `${count(added)} to come back, ${count(changed)} to change, ${count(deleted)} to delete.`;
      render(summary, total > 0 ? h("strong", {}, numbers) : "There is nothing to revert.");
      list.append(...plan.shown.map((difference) => item(selection, difference)));
      render(
        notes,
        total > SHOWN_MAX && `These are the first ${SHOWN_MAX}; drey revert --dry-run lists all. `,
        leftOut(plan.counts).map((sentence) => `${sentence} `),
        total > 0 && "Keys that somebody changes from now on stay as they are.",
      );
      if (plan.empties && (await describe(states.bucket, signal)).is_protected) throw new Error(WOULD_BE_EMPTY);
      render(submit, `Revert ${counted(total, "key")}`);
      return total > 0;
    },
    action: () => write(selection, plan, (keys) => render(summary, `Reverted so far: ${counted(keys, "key")}…`)),
  });
}

/** Counts the differences, and finds a key that the bucket has afterwards: `remaining`. */
async function makePlan(selection, onProgress) {
  const counts = { same: 0, added: 0, changed: 0, deleted: 0, expired: 0, held: 0, expiring: 0 };
  const shown = [];
  let remaining;
  let keys = 0;
  for await (const difference of compareStates(selection)) {
    const { effect, before } = difference;
    counts[effect]++;
    if (effect in EFFECTS && shown.length < SHOWN_MAX) shown.push(difference);
    if (effect === "added" || (before && effect !== "deleted")) remaining ??= difference;
    if (++keys % PROGRESS_KEYS === 0) onProgress(keys);
  }
  const outside = remaining ? undefined : await keyOutside(selection);
  if (outside !== undefined) remaining = { key: outside, effect: "same" };
  return { counts, shown, remaining, empties: !remaining && counts.deleted > 0 };
}

/** Creates the row of a key, which opens to show its difference. */
function item({ bucket, signal }, { key, before, after, effect }) {
  const view = h("div");
  const stored = (entry) => entry && { version: entry.version, value: bytesOf(entry.value) };
  const show = async () => {
    const failed = (error) => h("p", { class: "note" }, errorMessage(error));
    render(view, await objects.difference(stored(before), stored(after)).catch(failed));
  };
  const objects = new Objects({ bucket, key: encode(bytesOf(key)), signal, onToggle: show });
  const label = [h("span", { class: "mono" }, nameOf(key)), h("span", { class: "note" }, EFFECTS[effect])];
  return h("li", {}, h("details", { ontoggle: show }, h("summary", {}, label), view));
}

/** Writes the differences, until the dialog is closed. Returns what to tell the user. */
async function write(selection, { remaining, empties, counts }, onProgress) {
  const { bucket, from, to, signal } = selection;
  const { is_protected, default_ttl_ms, had_default_ttl } = await describe(bucket, signal);
  if (is_protected && empties) throw new Error(WOULD_BE_EMPTY);
  const writer = new Writer(bucket, Boolean(default_ttl_ms), had_default_ttl, to);
  const undo = `A revert to version ${from} undoes this.`;
  // A protected bucket gets the key that remains before it loses any.
  const first = is_protected && remaining?.effect === "added" ? remaining : null;
  try {
    if (first) await writer.push(first).then(() => writer.flush());
    if (is_protected && remaining) writer.remaining = remaining.key;
    for await (const difference of compareStates(selection)) {
      signal.throwIfAborted();
      const isWritten = first && difference.after && encode(difference.after.bytes) === encode(first.after.bytes);
      if (!(difference.effect in EFFECTS) || isWritten) continue;
      const { written } = writer;
      await writer.push(difference);
      if (writer.written > written) onProgress(writer.written);
    }
    await writer.flush();
  } catch (error) {
    const done = `Reverted so far: ${counted(writer.written, "key")}.`;
    if (signal.aborted) notice(`Stopped. ${done} ${undo}`);
    return { title: "The revert has stopped", sentences: [errorMessage(error), `${done} ${undo}`] };
  }
  const sentences = [`Reverted ${counted(writer.written, "key")} to version ${to}. ${undo}`, ...leftOut(counts)];
  const partly = "Some keys were not reverted";
  if (writer.conflicts === 0) return { title: counts.held + counts.expiring > 0 ? partly : "Reverted", sentences };
  const changed = `Somebody has changed or locked ${counted(writer.conflicts, "key")} meanwhile, such as `;
  sentences.push([changed, h("code", {}, nameOf(writer.firstConflict)), ". These changes were kept."]);
  return { title: partly, sentences };
}
