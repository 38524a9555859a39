// The table of buckets with their sizes.

import { get } from "../parts/api.js";
import { caller } from "../parts/caller.js";
import { h, render, replace } from "../parts/dom.js";
import { bytes, counted, duration } from "../parts/format.js";
import { onKey } from "../parts/keyboard.js";
import { showError } from "../parts/problem.js";
import { repeat } from "../parts/repeat.js";
import { createBucket } from "./dialogs.js";

const EVERY_MS = 5_000;

export function showBuckets(main, signal) {
  const list = h("div", { class: "wide" });
  // Some callers may create only buckets with certain names. The node reports an error for others.
  const mayCreate = caller.grants.some((grant) => grant.endsWith(":admin"));
  const button = mayCreate && h("span", { class: "end" }, h("button", { onclick: createBucket }, "New bucket"));
  replace(main, h("section", { class: "panel" }, h("header", {}, h("h1", {}, "Buckets"), button), list));
  if (mayCreate) onKey("n", "New bucket", createBucket, { signal });
  repeat(signal, EVERY_MS, async () => {
    try {
      render(list, table((await get("v1/buckets", { signal })).buckets));
    } catch (error) {
      showError(list, error);
    }
  });
}

function table(buckets) {
  if (!buckets.length) return h("p", { class: "empty" }, "There is no bucket that you may read.");
  const measured = ({ is_size_hidden, is_lower_bound }, text) =>
    is_size_hidden ? "hidden" : `${is_lower_bound ? "over " : ""}${text}`;
  const row = ({ name, keys_estimate, bytes_estimate, default_ttl_ms, max_bytes, importing, ...bucket }) =>
    h(
      "tr",
      { "data-key": name },
      h(
        "td",
        {},
        h("a", { class: "name", href: `#/data/${name}` }, name),
        importing && h("span", { class: "note" }, ` importing from ${importing.source}`),
      ),
      h("td", { class: "number" }, measured(bucket, counted(keys_estimate, "key"))),
      h(
        "td",
        { class: "number" },
        measured(bucket, bytes(bytes_estimate)),
        max_bytes && h("span", { class: "note" }, ` of ${bytes(max_bytes)}`),
      ),
      h("td", { class: "number optional" }, default_ttl_ms ? duration(default_ttl_ms) : "none"),
    );
  const title = (text, more = "") => h("th", { class: `number ${more}`, scope: "col" }, text);
  return h(
    "table",
    { class: "buckets" },
    h(
      "thead",
      {},
      h("tr", {}, h("th", { scope: "col" }, "Name"), title("Keys"), title("Size"), title("Default TTL", "optional")),
    ),
    h("tbody", {}, buckets.map(row)),
  );
}
