// What the other protocols have stored with a key: its lease, its lock, its flags, and the groups of its stream.

import { get } from "../parts/api.js";
import { h } from "../parts/dom.js";
import { count } from "../parts/format.js";

/** Reads the facts about a key. They only add to its value, so an error gives none. */
export function readFacts(bucket, key, signal) {
  const query = { key: { encoded: key } };
  return get(`v1/buckets/${encodeURIComponent(bucket)}/facts`, { query, signal }).catch(() => ({}));
}

/** Returns a few words for each fact, for the line above the value. */
export function factLabels({ lease, lock, flags }) {
  return [lease && `lease ${lease}`, lock && `locked by session ${lock.session}`, flags && `flags ${flags}`].filter(
    Boolean,
  );
}

/** Returns a warning for a change of a locked key, or nothing. */
export function lockWarning({ lock }) {
  const text = `Consul's session ${lock?.session} holds the lock of this key, and its program may rely on the value.`;
  return lock && h("p", { class: "warning lock" }, text);
}

/** Returns the table of a stream's consumer groups, or nothing. */
export function groupTable({ groups, has_too_many_groups }) {
  if (has_too_many_groups) return h("p", { class: "note" }, "This stream has too many groups to show their lag.");
  const titles = ["Consumer group", "Lag", "Pending", "Consumers", "Last delivered"];
  const row = ({ name, lag, pending, consumers, last_delivered_id }) => {
    const cells = [name, lag === null ? "unknown" : count(lag), count(pending), count(consumers), last_delivered_id];
    return h(
      "tr",
      {},
      cells.map((cell) => h("td", {}, cell)),
    );
  };
  const header = titles.map((title) => h("th", { scope: "col" }, title));
  return (
    groups &&
    h(
      "table",
      { class: "lags", "aria-label": "Lag of the consumer groups" },
      h("thead", {}, h("tr", {}, header)),
      h("tbody", { class: "mono" }, groups.map(row)),
    )
  );
}
