// The elements of a collection, page by page.

import { get } from "../parts/api.js";
import { h, render } from "../parts/dom.js";
import { bytes, count, counted, duration } from "../parts/format.js";
import { showError } from "../parts/problem.js";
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

function elementCells(type, strings, index) {
  const [first, ...rest] = strings.slice(0, 1 + SHOWN_STRINGS).map(stringText);
  if (type === "list") return [String(index), first];
  if (type === "hash" && rest.length > 1) return [first, rest[0], duration(Number(rest[1]))];
  if (type !== "stream") return [first, ...rest];
  // After its entries, a stream has rows about its groups.
  const text = /^\d/.test(first) ? rest.map((one, at) => one + (at % 2 ? "\n" : ": ")).join("") : rest.join("  ");
  return [first, text + (strings.length > 1 + SHOWN_STRINGS ? "…" : "")];
}

/** Returns a function that shows the elements in the container, and after that updates them. */
export function showElements(container, { bucket, key, signal }) {
  /** The positions of the pages after the first, up to this one. */
  const pages = [];

  const load = async () => {
    const query = { key: { encoded: key }, position: pages.at(-1), limit: PAGE_ELEMENTS };
    const page = await get(`v1/buckets/${encodeURIComponent(bucket)}/elements`, { query, signal });
    if (page.elements.length === 0 && pages.splice(0).length > 0) return load();
    show(page);
  };
  const refresh = () => load().catch((error) => signal.aborted || showError(container, error));

  const show = ({ type, position, elements, more }) => {
    const end = position + elements.length;
    const button = (label, isPossible, turn) =>
      h("button", { class: "small", disabled: !isPossible, onclick: () => turn() && refresh() }, label);
    const expires = type === "hash" && elements.some((strings) => strings.length > 2);
    const columns = expires ? [...COLUMNS.hash, "Expires in"] : COLUMNS[type];
    const row = (tag, cells) => h("tr", {}, ...columns.map((_, at) => h(tag, {}, cells[at] ?? "")));
    const rows = elements.map((strings, at) => row("td", elementCells(type, strings, position + at)));
    render(
      container,
      (more || position > 0) &&
        h(
          "div",
          { class: "value-tools" },
          button("Previous", position > 0, () => pages.pop()),
          button("Next", more, () => pages.push(end)),
          h("span", { class: "note" }, `${count(position + 1)} to ${count(end)}`),
        ),
      h(
        "table",
        { class: "elements", "aria-label": "Elements" },
        h("thead", {}, row("th", columns)),
        h("tbody", { class: "mono" }, rows),
      ),
    );
  };
  return refresh;
}
