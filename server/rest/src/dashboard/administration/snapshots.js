// The snapshots of this node: the table, and the dialogs to create, restore and delete them.

import { send } from "../parts/api.js";
import { check, dialog, field } from "../parts/dialog.js";
import { h, notice } from "../parts/dom.js";
import { bytes, counted, moment } from "../parts/format.js";

export function snapshotTable(snapshots) {
  if (!snapshots.length) return h("p", { class: "empty" }, "There is no snapshot on this node.");
  const row = (snapshot) =>
    h(
      "tr",
      { "data-key": snapshot.id },
      h(
        "td",
        {},
        h("span", { class: "name" }, snapshot.id),
        h("span", { class: "note optional" }, ` ${moment(snapshot.created_ms)}`),
      ),
      h("td", { class: "number" }, bytes(snapshot.bytes)),
      h(
        "td",
        { class: "actions" },
        h("button", { class: "small", onclick: () => restore(snapshot) }, "Restore"),
        h("button", { class: "small", onclick: () => remove(snapshot) }, "Delete"),
      ),
    );
  const head = h(
    "tr",
    {},
    h("th", { scope: "col" }, "Snapshot"),
    h("th", { scope: "col", class: "number" }, "Size"),
    h("th", {}, h("span", { class: "unseen" }, "Actions")),
  );
  return h("table", { class: "cards" }, h("thead", {}, head), h("tbody", {}, snapshots.map(row)));
}

export function takeSnapshot(done) {
  return dialog({
    title: "Take a snapshot",
    fields: [
      h("p", {}, "It has all buckets as they are now, and stays on this node."),
      field("Name", h("input", { name: "id", placeholder: "the time", autocomplete: "off" })),
    ],
    label: "Take it",
    action: async ({ id }) => {
      const made = await send("POST", "snapshot", id ? { id } : undefined);
      notice(`Snapshot ${made.id} has ${bytes(made.bytes)}`);
    },
  }).then(done);
}

function restore({ id }) {
  return dialog({
    title: `Restore ${id}`,
    fields: [
      field("Bucket", h("input", { name: "bucket", placeholder: "all buckets", autocomplete: "off" })),
      field(
        "As",
        h("input", { name: "as", placeholder: "the same name", autocomplete: "off" }),
        "With another name, you can look at the old state beside the new one.",
      ),
      check(
        "Replace buckets that exist",
        { name: "replace" },
        "What was written to them since is lost. Otherwise nothing is restored if one exists.",
      ),
    ],
    label: "Restore",
    action: async ({ bucket, as, replace }) => {
      if (as && !bucket) throw new Error(`Name the bucket to restore as ${as}.`);
      const buckets = bucket ? { [bucket]: as || bucket } : {};
      const done = await send("POST", `v1/snapshots/${encodeURIComponent(id)}/restore`, {
        buckets,
        replace: Boolean(replace),
      });
      notice(`Restored ${counted(done.buckets, "bucket")} with ${counted(done.keys, "key")}`);
    },
  });
}

function remove({ id }) {
  return dialog({
    title: `Delete the snapshot ${id}?`,
    label: "Delete",
    isDangerous: true,
    action: async () => {
      await send("DELETE", `v1/snapshots/${encodeURIComponent(id)}`);
      notice("Deleted");
    },
  });
}
