// Keyboard shortcuts, and the dialog that lists them.

import { dialog } from "./dialog.js";
import { h } from "./dom.js";

const known = [];

/** Adds a shortcut until the signal aborts. `shown` is the name of the key in the list. */
export function onKey(key, meaning, act, { signal, shown = key } = {}) {
  const entry = { key, meaning, act, shown };
  known.push(entry);
  signal?.addEventListener("abort", () => known.splice(known.indexOf(entry), 1));
}

export function showKeys() {
  const rows = known.map(({ shown, meaning }) => [h("dt", {}, h("kbd", {}, shown)), h("dd", {}, meaning)]);
  return dialog({ title: "Keys", fields: [h("dl", {}, rows)] });
}

document.addEventListener("keydown", (event) => {
  const isTyping = event.target.closest?.("input, textarea, select, dialog");
  if (event.ctrlKey || event.metaKey || event.altKey || isTyping || event.defaultPrevented) return;
  // Shortcuts of the view take precedence over those of the page.
  const entry = known.findLast(({ key }) => key === event.key);
  if (!entry) return;
  event.preventDefault();
  entry.act();
});
