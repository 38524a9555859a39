// The elements of a collection, page by page. A stream begins with its newest entry.

import { get } from "../parts/api.js";
import { may } from "../parts/caller.js";
import { h, render } from "../parts/dom.js";
import { bytes, count, counted, duration } from "../parts/format.js";
import { showError } from "../parts/problem.js";
import { addElement, changeElement, EDITABLE, removeElement } from "./element_dialogs.js";
import { bytesOf, encode, printable } from "./keys.js";

const PAGE_ELEMENTS = 50;
const SHOWN_BYTES = 2000;
const SHOWN_STRINGS = 100;
const COLUMNS = {
  hash: ["Field", "Value"],
  list: ["Index", "Value"],
  set: ["Member"],
  zset: ["Member", "Score"],
  stream: ["Id", "Fields"],
  bitmap: ["Offset", "Bytes"],
};

/** Describes a collection in a few words. */
export function collectionFacts({ type, size, bytes: total }) {
  return `${type} with ${counted(size, type === "bitmap" ? "chunk" : "element")} · ${bytes(total)}`;
}

function stringText(data) {
  const all = bytesOf(data);
  const cut = typeof data === "string" ? bytesOf(data.slice(0, SHOWN_BYTES)) : all.subarray(0, SHOWN_BYTES);
  return printable(encode(cut)) + (cut.length < all.length ? `… (${bytes(all.length)})` : "");
}

/** After its entries, a stream has rows about its groups. */
function isStreamEntry([first]) {
  return /^\d/.test(first);
}

function elementCells(type, strings, index) {
  const [first, ...rest] = strings.slice(0, 1 + SHOWN_STRINGS).map(stringText);
  if (type === "list") return [String(index), first];
  if (type === "hash" && rest.length > 1) return [first, rest[0], duration(Number(rest[1]))];
  if (type !== "stream") return [first, ...rest];
  const text = isStreamEntry(strings) ? rest.map((one, at) => one + (at % 2 ? "\n" : ": ")).join("") : rest.join("  ");
  return [first, text + (strings.length > 1 + SHOWN_STRINGS ? "…" : "")];
}

/** Returns a function that shows the elements in the container, and after that updates them. */
export function showElements(container, { bucket, key, signal }) {
  /** Where the pages after the first begin, up to this one. Those of a stream end there. */
  const pages = [];
  /** The type and the size of the collection. */
  let summary;

  const read = (position, limit) => {
    const query = { key: { encoded: key }, position, limit };
    return get(`v1/buckets/${encodeURIComponent(bucket)}/elements`, { query, signal });
  };

  const readForwards = async () => {
    const { type, position, elements, more } = await read(pages.at(-1), PAGE_ELEMENTS);
    const rows = elements.map((strings, at) => ({ strings, position: position + at }));
    return { type, rows, first: position + 1, next: more ? position + rows.length : null };
  };

  /** Reads entries of a stream, newest first. The first page also has the rows about its groups. */
  const readBackwards = async ({ size }) => {
    const end = Math.min(pages.at(-1) ?? size, size);
    const start = Math.max(end - PAGE_ELEMENTS, 0);
    const found = [];
    // A reply has fewer entries if they are large.
    for (let more = true; more && start + found.length < end; ) {
      const page = await read(start + found.length, end - start - found.length);
      found.push(...page.elements);
      more = page.more && page.elements.length > 0;
    }
    const others = pages.length > 0 ? [] : (await read(size, PAGE_ELEMENTS)).elements;
    const rows = found.filter(isStreamEntry).map((strings) => ({ strings }));
    const groups = others.filter((strings) => !isStreamEntry(strings));
    return { type: "stream", rows: rows.reverse(), groups, first: size - end + 1, next: start > 0 ? start : null };
  };

  const load = async () => {
    const page = await (summary.type === "stream" ? readBackwards(summary) : readForwards());
    if (page.rows.length === 0 && pages.splice(0).length > 0) return load();
    show(page);
  };
  const refresh = (current = summary) => {
    if (current.type !== summary?.type) pages.length = 0;
    summary = current;
    return load().catch((error) => signal.aborted || showError(container, error));
  };

  const rowButtons = (collection, { strings, position }, cells) => {
    const name = collection.type === "list" ? `${position}: ${cells[1]}` : cells[0];
    const element = { strings, position, name };
    const button = (label, onclick) =>
      h("button", { class: "small", "aria-label": `${label} ${cells[0].slice(0, 80)}`, onclick }, label);
    return h(
      "td",
      { class: "actions" },
      EDITABLE[collection.type].changing !== undefined && button("Edit", () => changeElement(collection, element)),
      button("Remove", () => removeElement(collection, element, summary.size === 1)),
    );
  };

  const show = ({ type, rows, groups = [], first, next }) => {
    const collection = { bucket, key, type };
    const mayEdit = type in EDITABLE && may("write", bucket);
    const button = (label, isPossible, turn) =>
      h("button", { class: "small", disabled: !isPossible, onclick: () => turn() && refresh() }, label);
    const expires = type === "hash" && rows.some(({ strings }) => strings.length > 2);
    const columns = expires ? [...COLUMNS.hash, "Expires in"] : COLUMNS[type];
    const cellsOf = (tag, cells) => columns.map((_, at) => h(tag, {}, cells[at] ?? ""));
    const row = (element) => {
      const cells = elementCells(type, element.strings, element.position);
      // A button that has the focus stays with its element when others come or go.
      const id = type === "list" ? cells[0] : JSON.stringify(element.strings[0]);
      return h("tr", { "data-key": id }, cellsOf("td", cells), mayEdit && rowButtons(collection, element, cells));
    };
    const groupRow = (strings) => h("tr", {}, cellsOf("td", elementCells(type, strings)));
    const table = (label, header, body) =>
      h(
        "table",
        { class: `elements of-${type}`, "aria-label": label },
        h("thead", {}, h("tr", {}, header)),
        h("tbody", { class: "mono" }, body),
      );
    const [back, forth] = type === "stream" ? ["Newer", "Older"] : ["Previous", "Next"];
    const pager = (next !== null || pages.length > 0) && [
      button(back, pages.length > 0, () => pages.pop()),
      button(forth, next !== null, () => pages.push(next)),
      h("span", { class: "note" }, `${count(first)} to ${count(first + rows.length - 1)}`),
    ];
    const add = mayEdit && h("button", { class: "small add", onclick: () => addElement(collection) }, "Add");
    render(
      container,
      (pager || add) && h("div", { class: "value-tools" }, pager, add),
      table("Elements", [cellsOf("th", columns), mayEdit && h("th", { "aria-label": "Actions" })], rows.map(row)),
      groups.length > 0 && table("Groups", cellsOf("th", ["State and groups", ""]), groups.map(groupRow)),
    );
  };
  return refresh;
}
