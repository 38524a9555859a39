// Objects of Kubernetes, which the node decodes. A Secret's data is hidden until the user asks.

import { get } from "../parts/api.js";
import { h } from "../parts/dom.js";
import { difference, fieldDifference } from "./difference.js";
import { textOf } from "./keys.js";

const KEPT_MAX = 8;
/** Each name is an element, and browsers become slow with too many. */
const COLORED_LINES_MAX = 2000;

/** Returns false if the node would not recognize the value. */
function mayBeObject(value) {
  const beginning = String.fromCharCode(...value.subarray(0, 8));
  if (beginning.startsWith("k8s\0") || beginning === "k8s:enc:") return true;
  const text = textOf(value) ?? "";
  return /^\s*{/.test(text) && text.includes('"apiVersion"') && text.includes('"kind"');
}

/** The values of one key as objects. Calls `onToggle` when the user shows or hides secrets. */
export class Objects {
  #kept = new Map();
  showsSecrets = false;

  constructor({ bucket, key, signal, onToggle }) {
    Object.assign(this, { bucket, key, signal, onToggle });
  }

  /** Decodes `{ version, value }`. Returns null if there is no value, or it is no object. */
  async of(stored) {
    if (!stored?.value || !mayBeObject(stored.value)) return null;
    const { version } = stored;
    const { showsSecrets } = this;
    const id = `${version} ${showsSecrets}`;
    if (!this.#kept.has(id)) {
      const query = { key: { encoded: this.key }, version, show_secrets: showsSecrets };
      const path = `v1/buckets/${encodeURIComponent(this.bucket)}/object`;
      const { object = null } = await get(path, { query, signal: this.signal });
      if (this.#kept.size >= KEPT_MAX) this.#kept.delete(this.#kept.keys().next().value);
      this.#kept.set(id, object);
    }
    // The user may have hidden the secrets meanwhile.
    return showsSecrets === this.showsSecrets ? this.#kept.get(id) : this.of(stored);
  }

  /** Returns whether the bytes of an object must stay off the screen. */
  hides(object) {
    return Boolean(object?.is_secret) && !this.showsSecrets;
  }

  /** Creates the button that shows or hides secrets. */
  button() {
    const onclick = () => {
      this.showsSecrets = !this.showsSecrets;
      this.onToggle();
    };
    return h("button", { class: "small", type: "button", onclick }, this.showsSecrets ? "Hide secret" : "Show secret");
  }

  /** Creates the view of a change. Each side is `{ version, value }`, or null if the key did not exist. */
  async difference(before, after, { hasButton = true } = {}) {
    const objects = await Promise.all([this.of(before), this.of(after)]);
    const values = [before?.value ?? null, after?.value ?? null];
    if (!objects.some(Boolean)) return difference(...values);
    const isSecret = objects.some((object) => object?.is_secret);
    return [fieldDifference(objects, values), isSecret && hasButton && h("p", {}, this.button())];
  }
}

/** Returns the text of an object with its names in color. */
export function coloredFields(text) {
  return text.split("\n").map((line, at) => {
    const [, indent, name, rest] = (at < COLORED_LINES_MAX && /^([ -]*)([^\s:]+)(:(?: .*)?)$/.exec(line)) || [];
    const start = at > 0 ? "\n" : "";
    return name ? [start + indent, h("span", { class: "json-name" }, name), rest] : start + line;
  });
}
