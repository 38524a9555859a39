// The keys of a bucket as a tree. A folder is loaded when it is opened.

import { h, icon, render } from "../parts/dom.js";
import { count } from "../parts/format.js";
import { encodeText, printable } from "./keys.js";
import { countMatches, isPattern, level, matches } from "./ranges.js";
import { Types } from "./types.js";

const SHOWN_FIRST = 100;

export class Tree {
  /** The open folders with their content, including the root. */
  #open = new Map();
  #current = null;
  #selected = null;
  #search = new AbortController();
  /** The number of keys that match a pattern. */
  found = h("p", { class: "note found", role: "status" });

  constructor({ bucket, select, signal }) {
    Object.assign(this, { bucket, select, signal });
    this.types = new Types({ bucket, signal, onLoad: () => this.#open.has(this.root) && this.#show() });
    this.element = h("div", {
      class: "tree",
      role: "tree",
      "aria-label": "Keys",
      onkeydown: (event) => this.#move(event),
    });
  }

  /** Shows other keys, and opens the folders that contain `key`. */
  async start(root, delimiter, key) {
    Object.assign(this, { root, delimiter });
    this.#open.clear();
    this.#search.abort();
    this.#search = new AbortController();
    render(this.found, isPattern(root) && "Searching…");
    await this.#read(root, SHOWN_FIRST);
    if (isPattern(root)) return;
    const mark = encodeText(delimiter);
    let end = mark && key?.startsWith(root) ? key.indexOf(mark, root.length) : -1;
    for (; end >= 0; end = key.indexOf(mark, end + mark.length))
      await this.#read(key.slice(0, end + mark.length), SHOWN_FIRST);
  }

  /** Reloads the open folders. */
  async refresh() {
    for (const [folder, { limit }] of this.#open) await this.#read(folder, limit, true);
  }

  mark(key) {
    this.#selected = key;
    if (this.#open.size) this.#show();
  }

  focus() {
    this.element.querySelector('[tabindex="0"]')?.focus();
  }

  async #read(folder, limit, isRefresh = false) {
    const { root, delimiter } = this;
    if (isPattern(root)) return this.#find(limit);
    const found = await level(this.bucket, folder, delimiter, limit, this.signal);
    // Ignore the reply if the user has selected other keys or closed the folder meanwhile.
    if (root !== this.root || delimiter !== this.delimiter || (isRefresh && !this.#open.has(folder))) return;
    this.#open.set(folder, { ...found, limit });
    this.#show();
  }

  async #find(limit) {
    const { bucket, root } = this;
    const signal = AbortSignal.any([this.signal, this.#search.signal]);
    try {
      const found = await matches(bucket, root, limit, signal);
      signal.throwIfAborted();
      this.#open.set(root, { ...found, limit });
      this.#show();
      const all = found.hasMore ? await countMatches(bucket, root, signal) : found.nodes.length;
      render(this.found, all > 0 && `${count(all)} ${all === 1 ? "key matches" : "keys match"}`);
    } catch (error) {
      if (!signal.aborted) throw error;
    }
  }

  /** Returns the visible rows: nodes with their depth, and the rows that load more keys. */
  #rows(folder = this.root, depth = 1) {
    const { nodes, hasMore, limit } = this.#open.get(folder);
    const rows = nodes.flatMap((node) => {
      // A key can have the name of its folder. No encoded key has a space.
      const id = node.folder ?? (node.key === folder ? `${folder} itself` : node.key);
      const row = { ...node, id, from: isPattern(this.root) ? "" : folder, depth };
      return node.folder && this.#open.has(node.folder) ? [row, ...this.#rows(node.folder, depth + 1)] : [row];
    });
    return hasMore ? [...rows, { id: `${folder} more`, more: folder, limit, depth }] : rows;
  }

  #show() {
    const rows = this.#rows();
    this.types.load(rows);
    const none = isPattern(this.root) ? "No key matches." : "No key begins like this. *part* finds a part of a name.";
    if (!rows.some((row) => row.id === this.#current)) this.#current = rows[0]?.id;
    render(
      this.element,
      rows.length
        ? rows.map((row) => this.#row(row))
        : h("p", { class: "empty" }, this.root ? none : "This bucket is empty."),
    );
  }

  #row(row) {
    const { id, folder, key, more, depth, from } = row;
    const isOpen = folder && this.#open.has(folder);
    const name = more === undefined ? printable((folder ?? key).slice(from.length)) || "(the prefix itself)" : "Show more";
    return h(
      "div",
      {
        role: "treeitem",
        "data-key": id,
        "aria-level": depth,
        "aria-expanded": folder && String(Boolean(isOpen)),
        "aria-selected": key && String(key === this.#selected),
        tabindex: id === this.#current ? 0 : -1,
        style: { "--depth": depth - 1 },
        onclick: () => this.#act(row),
      },
      folder ? icon(isOpen ? "down" : "right") : h("i"),
      h("span", { class: more === undefined ? "mono" : "soft", title: name }, name),
      key && this.types.cells(row),
    );
  }

  #act(row) {
    this.#current = row.id;
    if (row.key) this.select(row.key);
    else if (row.more !== undefined) return this.#read(row.more, row.limit * 2);
    else if (this.#open.has(row.folder)) this.#close(row.folder);
    else return this.#read(row.folder, SHOWN_FIRST);
    this.#show();
  }

  #close(folder) {
    for (const open of [...this.#open.keys()])
      if (open !== this.root && open.startsWith(folder)) this.#open.delete(open);
  }

  /** Handles the usual keys of a tree. */
  #move(event) {
    const rows = this.#rows();
    const index = rows.findIndex((row) => row.id === this.#current);
    const row = rows[index];
    if (!row) return;
    const isOpen = row.folder && this.#open.has(row.folder);
    const go = (next) => {
      if (!next) return;
      this.#current = next.id;
      this.#show();
      this.focus();
    };
    const moves = {
      ArrowDown: () => go(rows[index + 1]),
      ArrowUp: () => go(rows[index - 1]),
      Home: () => go(rows[0]),
      End: () => go(rows.at(-1)),
      ArrowRight: () => (row.folder && !isOpen ? this.#act(row) : go(isOpen && rows[index + 1])),
      ArrowLeft: () => (isOpen ? this.#act(row) : go(rows.findLast((one, at) => at < index && one.depth < row.depth))),
      Enter: () => this.#act(row),
      " ": () => this.#act(row),
    };
    if (!moves[event.key]) return;
    event.preventDefault();
    moves[event.key]();
  }
}
