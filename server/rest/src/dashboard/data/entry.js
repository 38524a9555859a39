// A key with its value, and the actions on it.

import { may } from "../parts/caller.js";
import { Changes } from "../parts/changes.js";
import { dialog, field } from "../parts/dialog.js";
import { copyButton, h, notice, render, replace } from "../parts/dom.js";
import { bytes, duration, milliseconds, TTL_PATTERN } from "../parts/format.js";
import { onKey } from "../parts/keyboard.js";
import { isGone, showError } from "../parts/problem.js";
import { repeat } from "../parts/repeat.js";
import { editor } from "./editor.js";
import { collectionFacts, showElements } from "./elements.js";
import { expire, read, remove } from "./entries.js";
import { factLabels, groupTable, lockWarning, readFacts } from "./facts.js";
import { bestFormat, dump, FORMATS } from "./formats.js";
import { printable } from "./keys.js";
import { coloredFields, Objects } from "./objects.js";
import { colored, download } from "./value.js";
import { showVersions } from "./versions.js";

/** The pause between two reads of the key, however often it changes. */
const PAUSE_MS = 300;

/** Browsers become slow with more characters than this. */
const SHOWN_MAX = 64 << 10;

/** A hex dump has half as many bytes in a line if it is narrower than this. */
const WIDE_DUMP_PX = 620;

/** Shows a key until the signal aborts. Calls `deleted` when the user has deleted the key. */
export function showEntry(container, { bucket, key, deleted, signal }) {
  const facts = h("p", { class: "note facts" });
  const groups = h("div");
  const content = h("div");
  const actions = h("span", { class: "end" });
  const versions = h("div", { class: "versions" });
  const decodeAgain = async (shown) => {
    shown.object = await objects.of(shown);
    if (entry === shown && !isEditing) show();
  };
  const onToggle = () => {
    if (entry?.object) decodeAgain(entry).catch((error) => showError(content, error));
    refreshVersions();
  };
  const objects = new Objects({ bucket, key, signal, onToggle });
  const refreshVersions = showVersions(versions, { bucket, key, objects, signal });
  const refreshElements = showElements(content, { bucket, key, signal });
  let entry;
  /** What the other protocols have stored with the key. */
  let others = {};
  let format = null;
  let isEditing = false;
  let showsAll = false;
  let isNarrow = false;

  const load = async () => {
    const state = await read(bucket, key, { keysOnly: true, signal });
    if (entry === undefined || state?.version !== entry?.version) {
      const isFirst = entry === undefined;
      const found = state && (await read(bucket, key, { signal }));
      others = found ? await readFacts(bucket, key, signal) : {};
      entry = found && { ...found, object: await objects.of(found) };
      if (isEditing) return;
      if (format === "object" && !entry?.object) format = null;
      format ??= entry?.object ? "object" : entry?.value && bestFormat(entry.value);
      await show();
      if (!isFirst) flash(content);
    } else if (entry) {
      entry.expires_ms = state.expires_ms;
    }
    showFacts();
  };

  /** Keeps the value during an outage, but not if its bucket is gone. */
  const failed = (error) => {
    if (isEditing || (entry !== undefined && !isGone(error))) return;
    entry = undefined;
    render(actions);
    showFacts();
    showError(content, error);
  };

  const showFacts = () => {
    const parts = entry && [
      ...(entry.object ? [entry.object.title] : []),
      `version ${entry.version}`,
      entry.collection ? collectionFacts(entry.collection) : bytes(entry.value.length),
      entry.expires_ms ? `expires in ${duration(entry.expires_ms - Date.now())}` : "does not expire",
      ...factLabels(others),
    ];
    render(groups, entry && groupTable(others));
    render(facts, entry ? parts.join(" · ") : "");
  };

  const show = () => {
    isEditing = false;
    render(actions, entry && may("write", bucket) && buttons());
    if (!entry) return render(content, h("p", { class: "empty" }, "This key does not exist, or not any more."));
    if (entry.collection) return refreshElements(entry.collection);
    const part = showsAll ? entry.value : entry.value.subarray(0, SHOWN_MAX);
    // Text and JSON need the whole value.
    const isHidden = objects.hides(entry.object);
    if (isHidden) format = "object";
    const asStored = () => ({ ...inFormats(entry.value, "text", "json"), hex: dump(part, isNarrow ? 8 : undefined) });
    const texts = { object: entry.object?.text, ...(isHidden ? { text: null, json: null, hex: null } : asStored()) };
    const isHex = format === "hex" || texts[format] === null;
    const color = { json: colored, object: coloredFields }[isHex ? "hex" : format];
    const text = texts[format] ?? texts.hex;
    const shown = showsAll ? text : text.slice(0, SHOWN_MAX);
    const rest = () => {
      showsAll = true;
      show();
    };
    render(
      content,
      h(
        "div",
        { class: "value-tools" },
        formats(texts),
        entry.object?.is_secret && objects.button(),
        format === "object"
          ? copyButton(text, "the fields")
          : copyButton((format !== "hex" ? texts.text : null) ?? FORMATS.hex.edit(entry.value), "the value"),
        h("button", { class: "small", onclick: () => download(key, entry.value) }, "Download"),
      ),
      h(
        "pre",
        { class: isHex && "dump", tabindex: 0, "aria-label": "Value" },
        (color ? color(shown) : shown) || h("span", { class: "soft" }, "(empty)"),
      ),
      !showsAll &&
        text.length > SHOWN_MAX &&
        h(
          "p",
          { class: "note" },
          "This is the beginning. ",
          h("button", { class: "small", onclick: rest }, "Show all"),
        ),
    );
  };

  /** Creates the buttons for the formats. Those that do not fit the value are disabled. */
  const formats = (texts) =>
    h(
      "div",
      { class: "choice", role: "group", "aria-label": "Show the value as" },
      Object.entries({ ...(entry.object && { object: { label: "Fields" } }), ...FORMATS }).map(([name, { label }]) => {
        const choose = () => {
          format = name;
          show();
        };
        const properties = { "aria-pressed": String(name === format), disabled: texts[name] === null, onclick: choose };
        return h("button", properties, label);
      }),
    );

  const edit = () => {
    if (!entry?.value || isEditing || objects.hides(entry.object)) return;
    isEditing = true;
    const done = async (version) => {
      if (version) notice("Saved");
      isEditing = false;
      entry = undefined;
      await load();
    };
    render(actions);
    const edited = format === "object" ? bestFormat(entry.value) : format;
    replace(content, lockWarning(others), editor({ bucket, key, entry, others, format: edited, objects, done }));
  };

  // Both dialogs act on the version that the user saw, although the view behind them is updated.
  const changeTtl = ({ version }) =>
    dialog({
      title: "Time to live",
      fields: [
        lockWarning(others),
        others.lease && h("p", { class: "warning lock" }, "A time to live takes this key off its lease."),
        field(
          "Delete the key after",
          h("input", {
            name: "ttl",
            pattern: TTL_PATTERN,
            placeholder: "never",
            autocomplete: "off",
            title: "A number with a unit, such as 30s, 5m, 2h or 7d",
          }),
          "For example 30s, 5m, 2h or 7d. If you leave it empty, the key stays until somebody deletes it.",
        ),
      ],
      label: "Set",
      action: async ({ ttl }) => {
        await expire(bucket, key, version, milliseconds(ttl));
        await load();
        notice(ttl ? `The key expires in ${duration(milliseconds(ttl))}` : "The key does not expire");
      },
    });

  const ask = ({ version }) =>
    dialog({
      title: "Delete this key?",
      fields: [h("p", { class: "mono" }, printable(key)), lockWarning(others)],
      label: "Delete",
      isDangerous: true,
      action: async () => {
        await remove(bucket, key, version);
        notice("Deleted");
        // A key with versions stays open, so that it can be restored.
        if (!versions.firstChild) deleted();
      },
    });

  const buttons = () => [
    !entry.collection && !objects.hides(entry.object) && h("button", { class: "small", onclick: edit }, "Edit"),
    h("button", { class: "small", onclick: () => changeTtl(entry) }, "Time to live"),
    h("button", { class: "small", onclick: () => ask(entry) }, "Delete"),
  ];

  replace(
    container,
    h("header", {}, h("h2", { class: "mono" }, printable(key)), copyButton(printable(key), "the key"), actions),
    h("div", { class: "body" }, facts, groups, content, versions),
  );
  if (may("write", bucket)) onKey("e", "Edit the value", edit, { signal });
  const widths = new ResizeObserver(() => {
    const wasNarrow = isNarrow;
    isNarrow = facts.clientWidth < WIDE_DUMP_PX;
    if (isNarrow !== wasNarrow && entry?.value && !isEditing) show();
  });
  widths.observe(facts);
  signal.addEventListener("abort", () => widths.disconnect());
  const changes = new Changes(bucket, { start: key, end: `${key}%00` });
  let isFirst = true;
  repeat(signal, PAUSE_MS, async () => {
    if (!isFirst) await changes.next(signal);
    isFirst = false;
    await load().catch(failed);
    await refreshVersions();
  });
}

function inFormats(value, ...names) {
  return Object.fromEntries(names.map((name) => [name, FORMATS[name].show(value)]));
}

/** Highlights an element briefly, because it has new content. */
function flash(element) {
  element.classList.remove("fresh");
  void element.offsetWidth;
  element.classList.add("fresh");
}
