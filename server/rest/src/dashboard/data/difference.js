// Shows the lines in which two values differ.

import { h } from "../parts/dom.js";
import { counted } from "../parts/format.js";
import { bestFormat, FORMATS } from "./formats.js";

/** The search for common lines takes a step for each pair. With more, all of them count as changed. */
const PAIRS_MAX = 4_000_000;
const CONTEXT_LINES = 3;
/** Browsers become slow with more. */
const LINES_SHOWN_MAX = 1_000;
const CHARACTERS_SHOWN_MAX = 2_000;

/** Returns the lines of both values in the best format that shows their difference. */
function linesOf(before, after) {
  for (const format of [bestFormat(after ?? before), "text", "hex"]) {
    const texts = [before, after].map((value) => (value ? FORMATS[format].show(value) : undefined));
    const hidesDifference = format === "json" && texts[0] === texts[1];
    if (!texts.includes(null) && !hidesDifference) return texts.map((text) => text?.split("\n") ?? []);
  }
}

/** Returns for each pair of positions the length of the longest common subsequence behind them. */
function commonLengths(before, after) {
  if (before.length * after.length > PAIRS_MAX) return () => 0;
  const width = after.length + 1;
  const lengths = new Uint16Array((before.length + 1) * width);
  const at = (x, y) => lengths[x * width + y];
  for (let x = before.length - 1; x >= 0; x--) {
    for (let y = after.length - 1; y >= 0; y--) {
      lengths[x * width + y] = before[x] === after[y] ? at(x + 1, y + 1) + 1 : Math.max(at(x + 1, y), at(x, y + 1));
    }
  }
  return at;
}

/** Returns all lines, each with the name of its element: `del`, `ins`, or `span` if both have it. */
function compare(before, after) {
  const shorter = Math.min(before.length, after.length);
  let [start, end] = [0, 0];
  while (start < shorter && before[start] === after[start]) start++;
  while (start + end < shorter && before.at(-1 - end) === after.at(-1 - end)) end++;
  const [old, fresh] = [before, after].map((lines) => lines.slice(start, lines.length - end));
  const common = commonLengths(old, fresh);
  const same = (text) => ({ name: "span", text });
  const lines = before.slice(0, start).map(same);
  for (let x = 0, y = 0; x < old.length || y < fresh.length; ) {
    if (old[x] === fresh[y]) {
      lines.push(same(old[x++]));
      y++;
    } else if (y === fresh.length || (x < old.length && common(x + 1, y) >= common(x, y + 1))) {
      lines.push({ name: "del", text: old[x++] });
    } else {
      lines.push({ name: "ins", text: fresh[y++] });
    }
  }
  return lines.concat(before.slice(before.length - end).map(same));
}

/** Creates the view of a change. A value that did not exist is null. */
export function difference(before, after) {
  return view(before || after ? compare(...linesOf(before, after)) : []);
}

/** Like `difference`, if one of the two values is an object of Kubernetes. */
export function fieldDifference(objects, values) {
  // The digest of a hidden field is compared, but not shown. No line has a control character.
  const withDigest = ({ line, digest }) => (digest ? `${line}\0${digest}` : line);
  const linesAt = (at) => objects[at]?.fields.map(withDigest) ?? (values[at] ? linesOf(null, values[at])[1] : []);
  const lines = compare(linesAt(0), linesAt(1));
  const isObject = ({ name }) => objects[name === "del" ? 0 : 1];
  const shown = lines.map((line) => (isObject(line) ? { ...line, text: line.text.split("\0")[0] } : line));
  // Each line has its path, so it needs no context.
  return view(shown, 0, "No field that is shown has changed.");
}

function view(lines, context = CONTEXT_LINES, unchanged = "No value has changed.") {
  const isChanged = ({ name }) => name !== "span";
  if (!lines.some(isChanged)) return h("p", { class: "note" }, unchanged);
  const shown = [];
  let skipped = 0;
  const noteSkipped = () => skipped && shown.push(h("span", { class: "soft" }, `… ${counted(skipped, "line")}`));
  for (const [at, { name, text }] of lines.entries()) {
    const nearby = lines.slice(Math.max(at - context, 0), at + context + 1);
    if (shown.length >= LINES_SHOWN_MAX || !nearby.some(isChanged)) {
      skipped++;
      continue;
    }
    noteSkipped();
    skipped = 0;
    shown.push(h(name, {}, text.length > CHARACTERS_SHOWN_MAX ? `${text.slice(0, CHARACTERS_SHOWN_MAX)}…` : text));
  }
  noteSkipped();
  return h("pre", { class: "difference", tabindex: 0, "aria-label": "Difference" }, shown);
}
