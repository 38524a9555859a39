// Colors a value that is JSON, and saves a value as a file.

import { h } from "../parts/dom.js";
import { printable } from "./keys.js";

/** Each token is an element, and browsers become slow with too many. */
const COLORED_MAX = 64 << 10;
const TOKEN = /("[^"\\]*(?:\\.[^"\\]*)*"?|-?\d[\d.eE+-]*|true|false|null)/;
const DOWNLOAD_STARTS_MS = 10_000;

/** Returns indented JSON as text and elements. */
export function colored(json) {
  const parts = json.slice(0, COLORED_MAX).split(TOKEN);
  const kind = (at) => {
    if (!parts[at].startsWith('"')) return "json-literal";
    return parts[at + 1].startsWith(":") ? "json-name" : "json-string";
  };
  return [parts.map((part, at) => (at % 2 ? h("span", { class: kind(at) }, part) : part)), json.slice(COLORED_MAX)];
}

/** Saves the exact bytes, under the last part of the key. */
export function download(key, value) {
  const href = URL.createObjectURL(new Blob([value], { type: "application/octet-stream" }));
  h("a", { href, download: printable(key).split("/").at(-1) || "value" }).click();
  setTimeout(() => URL.revokeObjectURL(href), DOWNLOAD_STARTS_MS);
}
