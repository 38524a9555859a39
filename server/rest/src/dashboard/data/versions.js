// The versions of a key in a bucket with history: what each has changed, and a button to restore it.

import { get } from "../parts/api.js";
import { may } from "../parts/caller.js";
import { dialog } from "../parts/dialog.js";
import { h, notice, render } from "../parts/dom.js";
import { bytes, moment, time } from "../parts/format.js";
import { errorMessage } from "../parts/problem.js";
import { Conflict, read } from "./entries.js";
import { bytesOf } from "./keys.js";
import { compareStates, versionAt, Writer } from "./states.js";

const PAGE_VERSIONS = 10;
export const REMOVALS = { delete: "deleted", expire: "expired", clear: "deleted with all keys" };

/** Why a version cannot be restored, for each effect of a revert that writes nothing. */
const REFUSALS = {
  same: "The key has this value already.",
  expired: "This version has expired, or had a lease, so it does not come back.",
  held: "A lease or a lock holds this key, so it stays as it is.",
};

const storedValue = (version) => (version?.kind === "put" ? bytesOf(version.value) : null);
const stored = (version) => version && { version: version.version, value: storedValue(version) };
const timeOf = ({ time_ms }) => (time_ms ? `${moment(time_ms).split(",")[0]}, ${time(time_ms)}` : "before the history");

/** Returns a function that shows the versions in the container, and after that updates them. */
export function showVersions(container, { bucket, key, objects, signal }) {
  const path = `v1/buckets/${encodeURIComponent(bucket)}`;
  /** For each page before this one, its last version. */
  const pages = [];
  let hasHistory;
  let versions = [];
  let opened;
  let turns = 0;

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
    await show();
  };
  const refresh = () => load().catch((error) => hasHistory && render(container, h("p", { class: "note" }, errorMessage(error))));

  const restore = (version) => {
    const preview = h("div");
    let difference;
    let writer;
    return dialog({
      title: `Restore version ${version.version}?`,
      fields: [h("p", {}, "The key gets this value and its expiry again, as a new version."), preview],
      label: "Restore",
      prepare: async (_, signal) => {
        const { history, default_ttl_ms, had_default_ttl } = await get(path, { signal });
        // The oldest value was written before the history began.
        const to = Math.max(version.version, history.first_version);
        const from = await versionAt(bucket, "now");
        difference = (await compareStates({ bucket, key, from, to, signal }).next()).value;
        if (difference?.after?.version !== version.version) throw new Error("The history no longer has this version.");
        if (difference.effect in REFUSALS) throw new Error(REFUSALS[difference.effect]);
        writer = new Writer(bucket, Boolean(default_ttl_ms), had_default_ttl, to);
        const current = difference.before && stored({ ...difference.before, kind: "put" });
        render(preview, await objects.difference(current, stored(version), { hasButton: false }));
        return true;
      },
      action: async () => {
        await writer.push(difference);
        await writer.flush();
        if (writer.written === 0) throw new Conflict(await read(bucket, key));
        notice(`Restored version ${version.version}`);
      },
    });
  };

  /** `change` is the view of what the version has changed, if it is open. */
  const item = (version, at, change) => {
    const value = storedValue(version);
    const isOpen = Boolean(change);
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
      change,
    );
  };

  const pageButton = (label, turn) => {
    const onclick = () => {
      turn();
      refresh();
    };
    return h("button", { class: "small", onclick }, label);
  };

  const show = async () => {
    const turn = ++turns;
    const open = opened === undefined ? 0 : versions.findIndex(({ version }) => version === opened);
    const failed = (error) => h("p", { class: "note" }, errorMessage(error));
    const change =
      versions[open] && (await objects.difference(stored(versions[open + 1]), stored(versions[open])).catch(failed));
    if (turn !== turns) return;
    const items = versions.slice(0, PAGE_VERSIONS).map((version, at) => item(version, at, at === open && change));
    render(
      container,
      versions.length > 0 && [h("h3", {}, "Versions"), h("ol", {}, items)],
      pages.length > 0 && pageButton("Newer", () => pages.pop()),
      versions.length > PAGE_VERSIONS && pageButton("Older", () => pages.push(versions[PAGE_VERSIONS - 1].version)),
    );
  };

  return refresh;
}
