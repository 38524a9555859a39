// The dialogs to create and delete buckets and keys.

import { ask, get, send } from "../parts/api.js";
import { check, dialog, field } from "../parts/dialog.js";
import { h, notice, render } from "../parts/dom.js";
import { bytes, count, counted, duration, milliseconds, TTL_PATTERN } from "../parts/format.js";
import { Conflict, write } from "./entries.js";
import { encodeText, printable } from "./keys.js";
import { countKeys, deleteKeys } from "./ranges.js";

const MIB = 1 << 20;
const NAME_PATTERN = "[A-Za-z0-9_\\-][A-Za-z0-9._\\-]{0,127}";

function ttlField(label, placeholder, note, name = "ttl") {
  const title = "A number with a unit, such as 30s, 5m, 2h or 7d";
  return field(label, h("input", { name, pattern: TTL_PATTERN, autocomplete: "off", placeholder, title }), note);
}

export function createBucket() {
  const name = h("input", {
    name: "name",
    required: true,
    autocomplete: "off",
    pattern: NAME_PATTERN,
    title: "Letters, digits, and . _ -",
  });
  return dialog({
    title: "New bucket",
    fields: [
      field("Name", name),
      ttlField("Keys expire after", "never", "Unless a write says something else."),
      ttlField("Keep a history for", "no history", "For example 7d. You can restore earlier values.", "history"),
      field("Maximum size in MiB", h("input", { name: "size", type: "number", min: 1, placeholder: "no limit" })),
    ],
    label: "Create",
    action: async ({ name, ttl, history, size }) => {
      const body = { default_ttl_ms: milliseconds(ttl), max_bytes: size ? Number(size) * MIB : undefined };
      await send("PUT", `v1/buckets/${name}`, { ...body, history_ms: milliseconds(history) });
      notice(`Created ${name}`);
      location.hash = `#/data/${name}`;
    },
  });
}

/**
 * Changes the limits of a bucket. An empty field keeps its setting.
 * @param {string} name
 */
export async function changeBucket(name) {
  const { default_ttl_ms, max_bytes, evicts = false } = await get(`v1/buckets/${name}`);
  const ttl = { name: "ttl", pattern: `0|${TTL_PATTERN}`, autocomplete: "off" };
  const size = { name: "size", type: "number", min: 0, placeholder: max_bytes ? bytes(max_bytes) : "no limit" };
  return dialog({
    title: `Limits of ${name}`,
    fields: [
      field(
        "New keys expire after",
        h("input", { ...ttl, placeholder: default_ttl_ms ? duration(default_ttl_ms) : "never" }),
        "For example 7d, or 0 for never.",
      ),
      field("Maximum size in MiB", h("input", size), "0 removes the limit."),
      check(
        "Evict keys when it is full",
        { name: "evict", checked: evicts },
        "Only keys whose TTL a client has set, which can include Redis locks.",
      ),
    ],
    label: "Save",
    action: async ({ ttl, size, evict }) => {
      const body = { default_ttl_ms: milliseconds(ttl), max_bytes: size ? Number(size) * MIB : undefined };
      await send("PATCH", `v1/buckets/${name}`, { ...body, evicts: Boolean(evict) });
      notice(`Changed the limits of ${name}`);
    },
  });
}

/** Drops a bucket. The user must type its name, because all its keys are deleted. */
export function dropBucket(name) {
  const typed = h("input", {
    name: "typed",
    required: true,
    autocomplete: "off",
    pattern: name.replaceAll(".", "\\."),
    title: name,
  });
  return dialog({
    title: `Drop ${name}?`,
    fields: [h("p", {}, "This deletes the bucket with all its keys."), field("Type its name", typed)],
    label: "Drop the bucket",
    isDangerous: true,
    action: async () => {
      await ask("DELETE", `v1/buckets/${name}`);
      notice(`Dropped ${name}`);
      location.hash = "#/data";
    },
  });
}

/** Creates a key. Returns it, or undefined if the user cancelled. */
export function createKey(bucket, beginning) {
  return dialog({
    title: "New key",
    fields: [
      field(
        "Key",
        h("input", { name: "key", required: true, autocomplete: "off", spellcheck: "false", value: beginning }),
      ),
      field("Value", h("textarea", { name: "value", rows: 5, spellcheck: "false" })),
      ttlField("Delete it after", "the default of the bucket"),
    ],
    label: "Create",
    action: async ({ key, value, ttl }) => {
      const made = encodeText(key);
      try {
        await write(bucket, made, 0, new TextEncoder().encode(value), milliseconds(ttl));
      } catch (error) {
        throw error instanceof Conflict ? new Error("This key exists already. Open it to change its value.") : error;
      }
      notice("Created");
      return made;
    },
  });
}

/** Deletes keys by prefix. Counts them first, and shows their number. */
export function deleteByPrefix(bucket, prefix) {
  const which = prefix ? ["begin with ", h("code", {}, printable(prefix))] : `are in ${bucket}: all of them`;
  const text = h("p", {}, "Counting the keys…");
  return dialog({
    title: "Delete keys",
    fields: [text],
    label: "Delete",
    isDangerous: true,
    prepare: async (submit, signal) => {
      const found = await countKeys(
        bucket,
        prefix,
        (sofar) => render(text, `Counting the keys: ${count(sofar)} so far…`),
        signal,
      );
      render(text, h("strong", {}, counted(found, "key")), " ", which, ". What is written until then is deleted, too.");
      render(submit, `Delete ${counted(found, "key")}`);
      return found > 0;
    },
    action: async () => {
      await deleteKeys(bucket, prefix);
      notice("Deleted");
    },
  });
}
