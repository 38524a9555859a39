// The editor of a value. If another client changes the value meanwhile, both values are shown.

import { h, render } from "../parts/dom.js";
import { errorMessage } from "../parts/problem.js";
import { mayDiscard, protect } from "../parts/unsaved.js";
import { Conflict, write } from "./entries.js";
import { FORMATS } from "./formats.js";

/**
 * Creates a form for the value of `entry`. Calls `done` with the new version, or without one if the
 * value was not changed.
 */
export function editor({ bucket, key, entry, others, format, objects, done }) {
  let { version } = entry;
  const ttlLeft = () => (entry.expires_ms > Date.now() ? entry.expires_ms - Date.now() : undefined);
  /** Returns what the key had, and would lack if it were created again. */
  const ended = () => {
    if (others.lease) return "lease";
    if (others.lock) return "session";
    return entry.expires_ms && !ttlLeft() ? "time to live" : null;
  };
  const form = FORMATS[format].edit(entry.value) === null ? FORMATS.hex : FORMATS[format];
  const text = h("textarea", { rows: 14, "aria-label": `Value as ${form.label}`, spellcheck: "false" });
  text.value = form.edit(entry.value);
  protect(text);
  const cancel = async () => (await mayDiscard()) && done();
  const errorBox = h("div", { role: "alert" });

  const save = async (event) => {
    event?.preventDefault();
    try {
      done(await write(bucket, key, version, form.read(text.value, entry.value), version === 0 ? ttlLeft() : undefined));
    } catch (error) {
      render(
        errorBox,
        error instanceof Conflict ? await conflict(error.current) : h("p", { class: "problem" }, errorMessage(error)),
      );
    }
  };
  const shown = async (current) => {
    if (!current.value) return "(a collection)";
    const object = await objects.of(current).catch(() => ({ text: "(cannot be shown)" }));
    return object?.text ?? form.show(current.value) ?? FORMATS.hex.show(current.value);
  };
  const conflict = async (current) => {
    const theirs = current && (await shown(current));
    const overwrite = () => {
      version = current?.version ?? 0;
      save();
    };
    return h(
      "div",
      { class: "warning conflict" },
      h("strong", {}, "Not saved: somebody else was faster."),
      h(
        "p",
        {},
        current
          ? "The key has another value now. Yours is still in the field above."
          : "The key was deleted. Your value is still in the field above.",
      ),
      !current && ended() && h("p", {}, `Its ${ended()} does not come back. "Save mine" creates a new key without it, which stays until somebody deletes it or the bucket's own time to live ends.`),
      current && h("pre", { tabindex: 0, "aria-label": "The other value" }, theirs),
      h(
        "footer",
        {},
        h("button", { type: "button", onclick: () => done() }, "Keep theirs"),
        h("button", { type: "button", onclick: overwrite }, "Save mine"),
      ),
    );
  };
  const onkeydown = (event) => {
    if (event.key === "Escape") {
      // The same key press would close the question.
      event.preventDefault();
      cancel();
    }
    if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) save(event);
  };
  const buttons = h(
    "footer",
    {},
    h("button", { type: "button", onclick: cancel }, "Cancel"),
    h("button", { class: "main", type: "submit" }, "Save"),
  );
  setTimeout(() => text.focus());
  return h("form", { class: "editor", onsubmit: save, onkeydown }, text, errorBox, buttons);
}
