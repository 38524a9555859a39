// The view "Calls": the slowest calls, the busiest keys and clients, and on request the largest keys.

import { bytesOf, encode, printable } from "../data/keys.js";
import { get } from "../parts/api.js";
import { h, render, replace } from "../parts/dom.js";
import { bytes, count, counted, latencyInParts, list, rateInParts, time } from "../parts/format.js";
import { showError } from "../parts/problem.js";
import { repeat } from "../parts/repeat.js";

const EVERY_MS = 2_000;
const ROWS = 15;

const latency = (us) => latencyInParts(us).join(" ");
const rate = (perSecond) => rateInParts(perSecond)[0];

/** Creates a table. A column is a title, a class, and a function that returns its cell. */
function table(columns, items, ifEmpty) {
  if (items.length === 0) return h("p", { class: "empty" }, ifEmpty);
  const titles = columns.map(([title, kind]) => h("th", { class: kind === "number" && kind, scope: "col" }, title));
  const row = (item) => h("tr", {}, ...columns.map(([, kind, cell]) => h("td", { class: kind }, cell(item))));
  return h("table", {}, h("thead", {}, h("tr", {}, titles)), h("tbody", {}, items.map(row)));
}

function who(name, identity, address) {
  const names = [name, identity && (name ? `(${identity})` : identity)].filter(Boolean).join(" ");
  return names ? [h("span", {}, names), h("span", { class: "note" }, address)] : address;
}

function command({ command: name, arguments: words, key, together, code }) {
  return [
    h("span", { class: "mono" }, [name, ...(words.length > 0 ? words : [key])].join(" ")),
    together > 0 && h("span", { class: "note" }, `and ${count(together)} more in its pipeline`),
    code !== "ok" && h("span", { class: "note bad" }, code.replaceAll("_", " ")),
  ];
}

/** Names the parts that took more than a tenth of the time, the largest first. */
function timeSpent({ duration_us, waited_us, cluster_us, sync_us }) {
  const parts = [
    [waited_us, "limits"],
    [sync_us, "disk"],
    [cluster_us - sync_us, "cluster"],
    [duration_us - waited_us - cluster_us, "protocol"],
  ];
  const large = parts.filter(([us]) => us > duration_us / 10).sort(([one], [other]) => other - one);
  return large.map(([us, part]) => h("span", {}, `${part} ${latency(us)}`));
}

const SLOW_COLUMNS = [
  ["Took", "number", (call) => latency(call.duration_us)],
  ["Call", "text", command],
  ["Bucket", "word", (call) => call.bucket],
  ["Client", "word", (call) => who(call.client_name, call.identity, call.client)],
  ["Spent in", "word", timeSpent],
  ["When", "word", (call) => [h("span", {}, time(call.at_ms)), h("span", { class: "note" }, `on ${call.member}`)]],
];
const RATE_COLUMN = ["Calls/s", "number", (item) => rate(item.calls_per_second)];
const KEY_COLUMNS = [RATE_COLUMN, ["Key", "text mono", (key) => key.key], ["Bucket", "word", (key) => key.bucket]];
const CLIENT_COLUMNS = [
  RATE_COLUMN,
  ["Client", "text", (client) => who(client.name, client.identity, `${client.host}, ${client.protocol}`)],
  ["Bucket", "word", (client) => client.bucket],
];

/** Reads a whole bucket, part by part, and shows its largest keys so far. */
async function findLargest(container, bucket, signal) {
  const link = ({ key }) => {
    const encoded = encode(bytesOf(key));
    return h("a", { href: `#/data/${encodeURIComponent(bucket)}?key=${encoded}` }, printable(encoded));
  };
  const columns = [
    ["Size", "number", (key) => bytes(key.bytes)],
    ["Key", "text mono", link],
    ["Type", "word", ({ type, elements }) => (type === "string" ? type : `${type} with ${counted(elements, "element")}`)],
  ];
  let largest = [];
  let examined = 0;
  let start;
  render(container, h("p", { class: "empty" }, "Reading the bucket…"));
  do {
    const part = await get(`v1/buckets/${encodeURIComponent(bucket)}/largest`, { query: { start, limit: ROWS }, signal });
    largest = [...largest, ...part.keys].sort((one, other) => other.bytes - one.bytes).slice(0, ROWS);
    examined += part.examined;
    start = part.next === undefined ? undefined : { encoded: encode(bytesOf(part.next)) };
    const state = `${start ? "So far" : "Of"} ${counted(examined, "key")}`;
    render(container, table(columns, largest, "This bucket is empty."), h("p", { class: "empty", role: "status" }, state));
  } while (start);
}

function largestForm(container, signal) {
  let search = new AbortController();
  const bucket = h("input", { value: "default", required: true, "aria-label": "Bucket", autocomplete: "off" });
  const onsubmit = (event) => {
    event.preventDefault();
    search.abort();
    search = new AbortController();
    const own = AbortSignal.any([signal, search.signal]);
    findLargest(container, bucket.value, own).catch((error) => own.aborted || showError(container, error));
  };
  return h("form", { class: "end", onsubmit }, bucket, h("button", { type: "submit" }, "Find"));
}

export function open(main, signal) {
  const [slowest, keys, clients, largest] = Array.from({ length: 4 }, () => h("div", { class: "wide" }));
  const missing = h("p", { class: "note", role: "status" });
  const panel = (title, beside, content) =>
    h("section", { class: "panel" }, h("header", {}, h("h2", {}, title), beside), content);
  const note = (text) => h("span", { class: "end note" }, text);
  render(largest, h("p", { class: "empty" }, "A node reads the whole bucket to find them."));
  replace(
    main,
    h("header", {}, h("h1", {}, "Calls"), missing),
    panel("Slowest calls", note("last hour"), slowest),
    h("div", { class: "below" }, panel("Busiest keys", note("last minute"), keys), panel("Busiest clients", note("last minute"), clients)),
    panel("Largest keys", largestForm(largest, signal), largest),
  );
  repeat(signal, EVERY_MS, async () => {
    // Keep the last data. The page shows a banner while the node does not answer.
    const found = await get("v1/calls", { query: { limit: ROWS }, signal }).catch((error) => {
      if (error.status === 403) render(missing, `You may not see them: ${error.message}.`);
    });
    if (!found) return;
    render(missing, found.missing.length > 0 && `No answer from ${list(found.missing)}.`);
    render(slowest, table(SLOW_COLUMNS, found.slowest, "No call took 10 ms or more."));
    render(keys, table(KEY_COLUMNS, found.keys, "No key was used."));
    render(clients, table(CLIENT_COLUMNS, found.clients, "No client made a call."));
  });
}
