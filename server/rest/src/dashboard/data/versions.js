// The versions of a key in a bucket with history: what each has changed, and a button to restore it.

import { get } from "../parts/api.js";
import { may } from "../parts/caller.js";
import { dialog } from "../parts/dialog.js";
import { h, notice, render } from "../parts/dom.js";
import { bytes, moment, time } from "../parts/format.js";
import { errorMessage } from "../parts/problem.js";
import { difference } from "./difference.js";
import { read, write } from "./entries.js";
import { bytesOf } from "./keys.js";

const PAGE_VERSIONS = 10;
const REMOVALS = { delete: "deleted", expire: "expired", clear: "deleted with all keys" };

const storedValue = (version) => (version?.kind === "put" ? bytesOf(version.value) : null);
const timeOf = ({ time_ms }) => (time_ms ? `${moment(time_ms).split(",")[0]}, ${time(time_ms)}` : "before the history");

/** Returns a function that shows the versions in the container, and after that updates them. */
export function showVersions(container, { bucket, key, signal }) {
  const path = `v1/buckets/${encodeURIComponent(bucket)}`;
  /** For each page before this one, its last version. */
  const pages = [];
  let hasHistory;
  let versions = [];
  let opened;

  const load = async () => {
    hasHistory ??= Boolean((await get(path, { signal })).history);
    if (!hasHistory) return;
    // One more version shows what the last one has changed.
    const found = [];
    for (let more = true; more && found.length <= PAGE_VERSIONS; ) {
      const before = found.at(-1)?.version ?? pages.at(-1);
      const query = { key: { encoded: key }, before, limit: PAGE_VERSIONS + 1 - found.length };
      const page = await get(`${path}/versions`, { query, signal });
      found.push(...page.versions);
      more = page.more;
    }
    versions = found;
    show();
  };
  const refresh = () => load().catch((error) => hasHistory && render(container, h("p", { class: "note" }, errorMessage(error))));

  const restore = (version) => {
    const preview = h("div");
    let current;
    return dialog({
      title: `Restore version ${version.version}?`,
      fields: [h("p", {}, "The key gets this value again, as a new version."), preview],
      label: "Restore",
      prepare: async (_, signal) => {
        current = await read(bucket, key, { signal });
        render(preview, difference(current?.value ?? null, storedValue(version)));
        return true;
      },
      action: async () => {
        await write(bucket, key, current?.version ?? 0, storedValue(version), version.ttl_ms);
        notice(`Restored version ${version.version}`);
      },
    });
  };

  const item = (version, at) => {
    const value = storedValue(version);
    const isOpen = opened === undefined ? at === 0 : opened === version.version;
    const toggle = () => {
      opened = isOpen ? null : version.version;
      show();
    };
    // An ended time to live is shown as 1 ms.
    const state = at === 0 && !pages.length ? "current" : version.ttl_ms === 1 && "has expired";
    const restores = { class: "small", "aria-label": `Restore version ${version.version}`, onclick: () => restore(version) };
    return h(
      "li",
      { "data-key": version.version },
      h(
        "button",
        { class: "version", "aria-expanded": String(isOpen), onclick: toggle },
        h("strong", {}, String(version.version)),
        h("span", {}, timeOf(version)),
        h("span", { class: "soft" }, value ? bytes(value.length) : REMOVALS[version.kind]),
      ),
      state ? h("span", { class: "note" }, state) : value && may("write", bucket) && h("button", restores, "Restore"),
      isOpen && difference(storedValue(versions[at + 1]), value),
    );
  };

  const pageButton = (label, turn) => {
    const onclick = () => {
      turn();
      refresh();
    };
    return h("button", { class: "small", onclick }, label);
  };

  const show = () =>
    render(
      container,
      versions.length > 0 && [h("h3", {}, "Versions"), h("ol", {}, versions.slice(0, PAGE_VERSIONS).map(item))],
      pages.length > 0 && pageButton("Newer", () => pages.pop()),
      versions.length > PAGE_VERSIONS && pageButton("Older", () => pages.push(versions[PAGE_VERSIONS - 1].version)),
    );

  return refresh;
}
