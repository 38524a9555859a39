// The types and sizes of the keys in the tree. A list of keys lacks them, because the node must read
// the values for that. So they are requested only for visible keys, and once for each version.

import { get } from "../parts/api.js";
import { h } from "../parts/dom.js";
import { bytes, counted, duration } from "../parts/format.js";

const KEYS_MAX = 100;
/** Proxies refuse longer links. */
const QUERY_CHARACTERS_MAX = 6000;

export class Types {
  #known = new Map();
  #wanted = [];
  #isLoading = false;

  /** Calls `onLoad` when it knows more types. */
  constructor({ bucket, signal, onLoad }) {
    Object.assign(this, { bucket, signal, onLoad });
  }

  /** Loads the types of these rows, and forgets all others. */
  async load(rows) {
    this.#wanted = rows.filter((row) => row.key && !row.collection);
    const keys = new Set(this.#wanted.map((row) => row.key));
    for (const key of this.#known.keys()) if (!keys.has(key)) this.#known.delete(key);
    if (this.#isLoading) return;
    this.#isLoading = true;
    try {
      for (let next = this.#missing(); next.length > 0; next = this.#missing()) await this.#ask(next);
    } catch {
      // The tree works without types, and its next refresh asks again.
    }
    this.#isLoading = false;
  }

  /** Returns the rows for the next request. */
  #missing() {
    let characters = 0;
    const missing = this.#wanted.filter(({ key, version }) => this.#known.get(key)?.listed !== version);
    return missing.slice(0, KEYS_MAX).filter(({ key }, at) => {
      characters += key.length + "&key=".length;
      return at === 0 || characters <= QUERY_CHARACTERS_MAX;
    });
  }

  async #ask(rows) {
    const query = { key: { encoded: rows.map((row) => row.key).join("&key=") } };
    const { types } = await get(`v1/buckets/${encodeURIComponent(this.bucket)}/types`, { query, signal: this.signal });
    for (const [at, found] of types.entries()) this.#known.set(rows[at].key, { ...found, listed: rows[at].version });
    this.onLoad();
  }

  /** Creates the cells behind the name of a key. */
  cells({ key, collection, ttl_ms }) {
    const { type, kind, bytes: size } = collection ?? this.#known.get(key) ?? {};
    const hasElements = collection && type !== "bitmap";
    const name = kind ?? (type === "json" ? "JSON" : type);
    return h(
      "span",
      { class: "note key-facts" },
      ttl_ms && h("span", { class: "key-ttl", title: "Time to live" }, `${duration(ttl_ms)} left`),
      h("span", { class: "key-type", title: name }, name),
      h("span", { class: "key-size" }, hasElements ? counted(collection.size, "item") : type && bytes(size)),
    );
  }
}
