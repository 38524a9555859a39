// A bucket: its keys as a tree, and the open key. The link has the whole state:
// `#/data/fruits?prefix=a&split=%2F&key=apple`.

import { get } from "../parts/api.js";
import { grantedPrefix, may } from "../parts/caller.js";
import { Changes } from "../parts/changes.js";
import { h, icon, notice, render, replace } from "../parts/dom.js";
import { onKey } from "../parts/keyboard.js";
import { isGone, showError } from "../parts/problem.js";
import { repeat } from "../parts/repeat.js";
import { findDeleted } from "./deleted.js";
import { changeBucket, createKey, deleteByPrefix, dropBucket } from "./dialogs.js";
import { showEntry } from "./entry.js";
import { decode, encode, encodeText, printable, textOf } from "./keys.js";
import { commonDelimiter, DELIMITERS, isPattern } from "./ranges.js";
import { revert } from "./revert.js";
import { Tree } from "./tree.js";

/** The pause between two refreshes of the keys, however often they change. */
const PAUSE_MS = 1_000;
const TYPING_MS = 250;

function linkTo(bucket, { prefix, split, key }) {
  const parameters = Object.entries({ prefix, split: split && encodeText(split), key }).filter(([, value]) => value);
  return `#/data/${bucket}${parameters.length ? "?" : ""}${parameters.map((pair) => pair.join("=")).join("&")}`;
}

/** Parses the parameters of a link. Without a delimiter, `split` is undefined: the keys decide. */
function stateOf({ prefix = "", split, key = null }) {
  // A link that was typed may encode its keys in another way.
  return { prefix: encode(decode(prefix)), split: split && textOf(decode(split)), key: key && encode(decode(key)) };
}

/** Shows a bucket. Returns a function that applies the parameters of later links. */
export function showBucket(main, signal, bucket, query) {
  const granted = grantedPrefix(bucket);
  const state = stateOf({ prefix: granted, ...query });
  const go = (key) => (location.hash = linkTo(bucket, { ...state, key }));
  const tree = new Tree({ bucket, signal, select: go });
  const entry = h("section", { class: "panel entry", "aria-label": "Key" });
  const columns = h("div", { class: "columns" });

  /** Shows other keys. Replaces the link, so that "back" does not go through each typed letter. */
  const showKeys = async (changes) => {
    Object.assign(state, changes);
    filter.show(state.prefix);
    splits.value = state.split;
    history.replaceState(null, "", linkTo(bucket, state));
    await tree.start(state.prefix, state.split, state.key).catch((error) => showError(tree.element, error));
  };
  const filter = prefixField((prefix) => showKeys({ prefix }));
  // The tree lacks deleted keys, which may still have versions.
  filter.element.onkeydown = ({ key, target }) => {
    const typed = encodeText(target.value);
    if (key === "Enter" && typed && !isPattern(typed)) go(typed);
  };
  const splits = delimiterField((split) => showKeys({ split }));

  let open = new AbortController();
  signal.addEventListener("abort", () => open.abort());
  const showKey = (key) => {
    open.abort();
    open = new AbortController();
    state.key = key;
    columns.classList.toggle("has-key", Boolean(key));
    tree.mark(key);
    if (!key) return render(entry, h("p", { class: "empty" }, "Choose a key to see its value."));
    const deleted = () => {
      go(null);
      tree.refresh();
    };
    showEntry(entry, { bucket, key, deleted, signal: open.signal });
  };

  const create = async () => {
    const made = await createKey(bucket, isPattern(state.prefix) ? "" : printable(state.prefix));
    if (!made) return;
    go(made);
    tree.refresh();
  };
  const removeAll = async () => {
    if (isPattern(state.prefix)) return notice("Keys are deleted by their prefix, not by a pattern.");
    await deleteByPrefix(bucket, state.prefix);
    tree.refresh();
  };
  const mayWrite = may("write", bucket);
  const revertAll = async () => {
    if (isPattern(state.prefix)) return notice("Keys are reverted by their prefix, not by a pattern.");
    await revert(bucket, state.prefix);
  };
  const historyTools = h("span", { class: "history-tools" });
  const showHistoryTools = (described) =>
    described.history &&
    render(
      historyTools,
      h("button", { onclick: () => findDeleted(bucket, go) }, "Recover keys"),
      mayWrite && h("button", { onclick: revertAll }, "Revert"),
    );
  const importState = h("div");
  const showDescription = (described) => {
    showHistoryTools(described);
    render(importState, described.importing && importWarning(described.importing));
  };
  // The tree reports a bucket that cannot be read.
  get(`v1/buckets/${encodeURIComponent(bucket)}`, { signal }).then(showDescription, () => {});
  const tools = [
    historyTools,
    mayWrite && h("button", { onclick: create }, "New key"),
    mayWrite && h("button", { onclick: removeAll }, "Delete keys"),
    may("admin", bucket) && h("button", { onclick: () => changeBucket(bucket) }, "Limits"),
    may("admin", bucket) && h("button", { onclick: () => dropBucket(bucket) }, "Drop the bucket"),
  ];
  const path = h("h1", {}, h("a", { href: "#/data" }, "Buckets"), h("span", { class: "soft" }, " / "), bucket);
  const back = h("button", { class: "back", onclick: () => go(null) }, icon("left"), "Keys");
  replace(
    columns,
    h("section", { class: "panel keys" }, h("header", {}, filter.element, splits), tree.found, tree.element),
    h("div", { class: "opened" }, back, entry),
  );
  replace(main, h("header", { class: "path" }, path, h("span", { class: "tools" }, tools)), importState, columns);

  onKey("/", "Filter the keys", () => filter.element.focus(), { signal });
  if (mayWrite) onKey("n", "New key", create, { signal });
  showKey(state.key);
  let changes;
  repeat(signal, PAUSE_MS, async () => {
    if (changes) {
      await changes.next(signal);
      // A search may read all keys of the bucket, so changes do not repeat it.
      if (isPattern(state.prefix)) return;
      return tree.refresh().catch((error) => isGone(error) && showError(tree.element, error));
    }
    changes = new Changes(bucket, granted ? { prefix: granted } : {});
    await showKeys({ split: state.split ?? (await commonDelimiter(bucket, signal).catch(() => DELIMITERS[0])) });
  });

  return ({ query: next }) => {
    const { prefix, split = state.split, key } = stateOf({ prefix: granted, ...next });
    if (prefix !== state.prefix || split !== state.split) showKeys({ prefix, split });
    if (key !== state.key) showKey(key);
  };
}

/** Creates a field for a prefix. It calls `onPrefix` when the user has stopped typing. */
function prefixField(onPrefix) {
  let typing;
  const typed = () => {
    clearTimeout(typing);
    typing = setTimeout(() => onPrefix(encodeText(element.value)), TYPING_MS);
  };
  const element = h("input", {
    type: "search",
    placeholder: "A prefix, or *part*",
    "aria-label": "Filter by prefix or pattern",
    spellcheck: "false",
    autocomplete: "off",
    oninput: typed,
  });
  const show = (prefix) => {
    if (encodeText(element.value) !== prefix) element.value = printable(prefix);
  };
  return { element, show };
}

function delimiterField(onDelimiter) {
  const options = [
    ...DELIMITERS.map((one) => h("option", { value: one }, `folders end at ${one}`)),
    h("option", { value: "" }, "no folders"),
  ];
  return h("select", { "aria-label": "Folders end at", onchange: (event) => onDelimiter(event.target.value) }, options);
}

function importWarning({ source, is_abandoned, lacks_keys }) {
  return h(
    "p",
    { class: "warning importing" },
    `This bucket is importing from ${source}, so it refuses other writes and expires no keys.`,
    lacks_keys && " Its first copy is not complete, and backups leave it out.",
    is_abandoned && " No process runs the import any more.",
  );
}
