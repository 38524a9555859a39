// The continuous backup, the roles and the quotas of the cluster.

import { describeBackup } from "../overview/summary.js";
import { h } from "../parts/dom.js";
import { bytes, counted, duration } from "../parts/format.js";

const empty = (sentence, command) => h("p", { class: "empty" }, `${sentence} `, h("code", {}, command));

/** Each row begins with its name. */
function table(titles, rows) {
  const head = titles.map((title) => h("th", { scope: "col" }, title));
  const row = ([name, ...cells]) =>
    h(
      "tr",
      { "data-key": name },
      h("td", {}, h("span", { class: "name" }, name)),
      cells.map((cell) => h("td", {}, cell)),
    );
  return h("table", { class: "cards" }, h("thead", {}, h("tr", {}, head)), h("tbody", {}, rows.map(row)));
}

export function backupState(backup) {
  if (!backup) return empty("There is no continuous backup. To begin one:", "drey backup to s3://BUCKET/FOLDER");
  return h("p", { class: "empty" }, `${describeBackup(backup)} It keeps ${duration(backup.keep_ms)}.`);
}

export function roleTable(roles) {
  if (!roles.length) return empty("There are no roles. To create one:", "drey role create NAME --grant BUCKET:read");
  const row = ({ name, grants }) => [name, grants.map((grant, at) => [at > 0 && ", ", h("code", {}, grant)])];
  return table(["Name", "May"], roles.map(row));
}

export function quotaTable(buckets) {
  const limited = buckets.filter((bucket) => bucket.max_bytes);
  if (!limited.length) return empty("No bucket has a quota. To set one:", "drey update BUCKET --max-bytes 1GiB");
  const row = ({ name, bytes_estimate, max_bytes, evicts, evicted_keys }) => [
    name,
    `${bytes(bytes_estimate)} of ${bytes(max_bytes)}`,
    evicts ? `evicts keys with a TTL (${counted(evicted_keys, "key")} so far)` : "refuses writes",
  ];
  return table(["Bucket", "Size", "When it is full"], limited.map(row));
}
