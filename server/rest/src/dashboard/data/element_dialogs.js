// The dialogs to add, change and remove an element of a collection. The node applies an edit only if
// the element is still as the user saw it.

import { send } from "../parts/api.js";
import { dialog, field } from "../parts/dialog.js";
import { h, notice } from "../parts/dom.js";
import { FORMATS } from "./formats.js";
import { bytesOf, decode, toJson } from "./keys.js";

/** For each type that can be edited: the strings of a new element, and which of them can change later. */
export const EDITABLE = {
  hash: { labels: ["Field", "Value"], changing: 1 },
  list: { labels: ["Value"], changing: 0 },
  set: { labels: ["Member"] },
  zset: { labels: ["Member", "Score"], changing: 1 },
  stream: { labels: ["Fields"] },
};

const CHANGED = "Not saved: somebody else has changed this element meanwhile. Cancel to see how it is now.";

async function edit({ bucket, key, type }, change, conflict) {
  const body = { key: toJson(decode(key)), type, ...change };
  const { succeeded } = await send("POST", `v1/buckets/${encodeURIComponent(bucket)}/elements`, body);
  if (!succeeded) throw new Error(conflict);
}

function control(label, name) {
  const properties = { name, spellcheck: "false", autocomplete: "off" };
  if (label === "Score") return h("input", { ...properties, required: true });
  return ["Value", "Fields"].includes(label) ? h("textarea", { ...properties, rows: 5 }) : h("input", properties);
}

/** Parses lines of `field: value`. */
function pairsOf(text) {
  const lines = text.split("\n").filter(Boolean);
  const pairs = lines.map((line) => /^(.+?): (.*)$/s.exec(line)?.slice(1));
  if (pairs.length === 0 || pairs.includes(undefined)) throw new Error("Write each line like this: color: blue");
  return pairs.flat();
}

/** Adds an element to `collection`, which is `{ bucket, key, type }`. */
export function addElement(collection) {
  const { type } = collection;
  const { labels } = EDITABLE[type];
  const notes = { list: "It is added at the end.", stream: "One in each line, such as color: blue" };
  const exists = type in notes ? "" : `this ${labels[0].toLowerCase()} exists already, or `;
  return dialog({
    title: "New element",
    fields: labels.map((label) => field(label, control(label, label.toLowerCase()), notes[type])),
    label: "Add",
    action: async (typed) => {
      const strings = labels.map((label) => typed[label.toLowerCase()]);
      const after = type === "stream" ? ["*", ...pairsOf(strings[0])] : strings;
      await edit(collection, { after }, `Not added: ${exists}the collection is gone.`);
      notice("Added");
    },
  });
}

/** Returns the strings by which the node recognizes an element. */
function identity(type, strings) {
  return strings.slice(0, EDITABLE[type].labels.length);
}

/** Changes the value or the score of an element, which is `{ strings, position, name }`. */
export function changeElement(collection, { strings, position, name }) {
  const { labels, changing } = EDITABLE[collection.type];
  const before = identity(collection.type, strings);
  const value = bytesOf(before[changing]);
  const format = FORMATS.text.edit(value) === null ? FORMATS.hex : FORMATS.text;
  const input = control(labels[changing], labels[changing].toLowerCase());
  input.value = format.edit(value);
  return dialog({
    title: "Change this element",
    fields: [h("p", { class: "mono element" }, name), field(labels[changing], input, format === FORMATS.hex && "As hex")],
    label: "Save",
    action: async () => {
      const after = before.with(changing, toJson(format.read(input.value, value)));
      await edit(collection, { before, after, position }, CHANGED);
      notice("Saved");
    },
  });
}

export function removeElement(collection, { strings, position, name }, isLast) {
  const endsKey = isLast && collection.type !== "stream";
  return dialog({
    title: "Remove this element?",
    fields: [h("p", { class: "mono element" }, name), endsKey ? h("p", {}, "It is the last one, so the key goes too.") : null],
    label: "Remove",
    isDangerous: true,
    action: async () => {
      const before = identity(collection.type, strings);
      await edit(collection, { before, position }, CHANGED.replace("saved", "removed"));
      notice("Removed");
    },
  });
}
