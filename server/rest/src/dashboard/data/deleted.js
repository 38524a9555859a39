// Finds the deleted keys of a bucket with history. It reads the changes backwards, so the keys that
// were deleted last come first.

import { ask, get } from "../parts/api.js";
import { dialog } from "../parts/dialog.js";
import { h, render } from "../parts/dom.js";
import { count, counted } from "../parts/format.js";
import { errorMessage } from "../parts/problem.js";
import { bytesOf, encode, printable } from "./keys.js";
import { REMOVALS } from "./versions.js";

/** The versions that one step reads. */
const STEP_VERSIONS = 1000;
/** A search pauses after this time, or when it can fill the list. */
const SEARCH_MS = 5000;
const SHOWN_MAX = 100;
/** A search ends when it has met so many keys, deleted or not. */
const KEYS_MAX = 200_000;

/** Yields the data of each server-sent event, with its name as `event` and its `id`. */
async function* eventsOf(response) {
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (let part = await reader.read(); !part.done; part = await reader.read()) {
    const texts = (rest + part.value).split("\n\n");
    rest = texts.pop();
    for (const text of texts) {
      const line = (name) => text.split("\n").find((one) => one.startsWith(`${name}: `))?.slice(name.length + 2);
      if (line("data")) yield { ...JSON.parse(line("data")), event: line("event"), id: line("id") };
    }
  }
}

class Search {
  /** The keys whose last change is known. */
  #seen = new Set();
  /** `{ key, name, kind, version }` of the deleted keys, newest first. */
  found = [];

  constructor(bucket, history, signal) {
    this.path = `v1/buckets/${encodeURIComponent(bucket)}`;
    this.history = history;
    this.signal = signal;
    /** The first version that was searched. */
    this.from = history.version + 1;
  }

  get isComplete() {
    return this.from <= this.history.first_watchable;
  }

  get isFull() {
    return this.#seen.size >= KEYS_MAX;
  }

  async step() {
    const from = Math.max(this.from - STEP_VERSIONS, this.history.first_watchable);
    const changes = await this.#lastChanges(from, this.from - 1);
    for (const { key, kind, version } of changes.reverse()) {
      if (kind === "clear") await this.#noteCleared(version);
      else this.#note(key, kind, version);
    }
    if (!this.isFull) this.from = from;
  }

  #note(key, kind, version) {
    if (this.#seen.has(key) || this.isFull) return;
    this.#seen.add(key);
    if (kind !== "put") this.found.push({ key, name: printable(key), kind, version });
  }

  /** The deletion of all keys does not name them, but the state before it has them. */
  async #noteCleared(version) {
    if (version <= this.history.first_version) return;
    let next;
    do {
      const query = { keys_only: true, at_version: version - 1, next };
      const page = await get(`${this.path}/keys`, { query, signal: this.signal });
      for (const { key } of page.entries) this.#note(encode(bytesOf(key)), "clear", version);
      next = page.next;
    } while (next && !this.isFull);
  }

  /** Returns the last change of each key in these versions, oldest first. */
  async #lastChanges(first, last) {
    const changes = new Map();
    for (let from = first; from <= last; ) {
      const stop = new AbortController();
      const signal = AbortSignal.any([this.signal, stop.signal]);
      const began = from;
      try {
        const response = await ask("GET", `${this.path}/watch`, { query: { from, follow: "false" }, signal });
        for await (const { event, id, message, kind, key, version } of eventsOf(response)) {
          if (event === "error") throw new Error(message);
          if (version > last) break;
          if (id) from = Number(id) + 1;
          if (event || kind === "drop") continue;
          const name = kind === "clear" ? version : encode(bytesOf(key));
          changes.delete(name);
          changes.set(name, { key: name, kind, version });
          if (changes.size > KEYS_MAX) changes.delete(changes.keys().next().value);
        }
        break;
      } catch (error) {
        // Large values take longer than one request may.
        if (signal.aborted || from === began || !["TimeoutError", "AbortError"].includes(error.name)) throw error;
      } finally {
        stop.abort();
      }
    }
    return [...changes.values()];
  }
}

/** Lists the deleted keys. Calls `open` with the one that the user chooses. */
export async function findDeleted(bucket, open) {
  const closed = new AbortController();
  const part = h("input", {
    type: "search",
    placeholder: "A part of the key",
    "aria-label": "A part of the key",
    spellcheck: "false",
    autocomplete: "off",
    oninput: () => search && show(),
    onkeydown: (event) => {
      // Enter would close the dialog.
      if (event.key !== "Enter") return;
      event.preventDefault();
      searchMore();
    },
  });
  const list = h("ul", { class: "key-list", "aria-label": "Deleted keys" });
  const status = h("p", { class: "note", role: "status" }, "Searching…");
  let search;
  let isSearching = false;
  const matches = () => search.found.filter(({ name }) => name.includes(part.value));

  const item = ({ key, name, kind, version }) => {
    const onclick = () => {
      list.closest("dialog").close();
      open(key);
    };
    const note = h("span", { class: "note" }, `${REMOVALS[kind]} in version ${version}`);
    return h("li", { "data-key": key }, h("button", { type: "button", onclick }, h("span", { class: "mono" }, name), note));
  };
  const show = () => {
    const all = matches();
    const where = search.isComplete ? "in the whole history" : `since version ${search.from}`;
    const mayContinue = !isSearching && !search.isComplete && !search.isFull;
    render(list, all.slice(0, SHOWN_MAX).map(item));
    render(
      status,
      `${counted(all.length, "deleted key")} ${where}. `,
      all.length > SHOWN_MAX && `These are the last ${SHOWN_MAX}. `,
      search.isFull && `The search ends after ${count(KEYS_MAX)} keys; drey diff finds more. `,
      isSearching && "Searching…",
      mayContinue && h("button", { class: "small", type: "button", onclick: searchMore }, "Search older changes"),
    );
  };
  const searchMore = async () => {
    if (isSearching) return;
    isSearching = true;
    try {
      const { signal } = closed;
      if (!search) {
        const { history } = await get(`v1/buckets/${encodeURIComponent(bucket)}`, { signal });
        if (!history) throw new Error("This bucket keeps no history any more.");
        search = new Search(bucket, history, signal);
      }
      const enough = matches().length + SHOWN_MAX;
      const deadline = Date.now() + SEARCH_MS;
      while (!search.isComplete && !search.isFull && matches().length < enough && Date.now() < deadline) {
        show();
        await search.step();
      }
      isSearching = false;
      show();
    } catch (error) {
      isSearching = false;
      render(status, errorMessage(error));
    }
  };

  searchMore();
  await dialog({ title: "Recover deleted keys", fields: [part, list, status] });
  closed.abort();
}
