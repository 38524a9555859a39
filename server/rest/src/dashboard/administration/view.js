// The view "Administration": members, backups, tokens, roles and quotas.

import { get } from "../parts/api.js";
import { caller, loadCaller } from "../parts/caller.js";
import { h, render, replace } from "../parts/dom.js";
import { showError } from "../parts/problem.js";
import { repeat } from "../parts/repeat.js";
import { addNode, inviteNode, memberTable } from "./members.js";
import { backupState, quotaTable, roleTable } from "./policies.js";
import { snapshotTable, takeSnapshot } from "./snapshots.js";
import { createToken, tokenTable } from "./tokens.js";

const EVERY_MS = 2_000;
/** A list of the buckets counts their keys. */
const POLICIES_EVERY_MS = 10_000;

export function open(main, signal) {
  const panel = (title, content, ...buttons) =>
    h(
      "section",
      { class: "panel" },
      h("header", {}, h("h2", {}, title), h("span", { class: "end" }, caller.is_administrator && buttons)),
      content,
    );
  const container = () => h("div", { class: "wide" });
  const [members, snapshots, identities] = [container(), container(), container()];
  const [backup, roles, quotas] = [container(), container(), container()];
  const button = (label, act) => h("button", { onclick: act }, label);
  // A dialog depends on the state of the cluster, which the view may have failed to load.
  const newToken = () =>
    loadCaller().then(
      ({ has_tokens }) => createToken(!has_tokens),
      (error) => showError(identities, error),
    );
  const withCluster = (act) => () =>
    get("v1/overview", { query: { since_ms: Date.now() }, signal }).then(
      (seen) => act(seen.cluster),
      (error) => showError(members, error),
    );

  const refresh = async () => {
    const may = caller.is_administrator;
    const options = { signal };
    const [seen, kept, known] = await Promise.all([
      get("v1/overview", { query: { since_ms: Date.now() }, signal }),
      may && get("v1/snapshots", options),
      may && get("v1/tokens", options),
    ]);
    render(members, memberTable(seen));
    if (!may) return;
    render(snapshots, snapshotTable(kept.snapshots));
    render(identities, tokenTable(known.tokens));
    render(backup, backupState(seen.backup));
  };

  const refreshPolicies = async () => {
    render(roles, roleTable((await get("v1/roles", { signal })).roles));
    render(quotas, quotaTable((await get("v1/buckets", { signal })).buckets));
  };

  replace(
    main,
    h("h1", {}, "Administration"),
    !caller.is_administrator &&
      h(
        "p",
        { class: "soft" },
        "Only administrators can change the cluster. ",
        !caller.has_tokens && ["The first one is created by ", h("code", {}, "drey token create root --admin"), "."],
      ),
    panel(
      "Members",
      members,
      button("Add a running node", withCluster(inviteNode)),
      button("Add a node", withCluster(addNode)),
    ),
    caller.is_administrator && [
      panel("Continuous backup", backup),
      panel(
        "Snapshots of this node",
        snapshots,
        button("Take a snapshot", () => takeSnapshot(refresh)),
      ),
      panel(
        "Tokens",
        identities,
        button("New token", newToken),
      ),
      panel("Roles", roles),
      panel("Quotas", quotas),
    ],
  );
  repeat(signal, EVERY_MS, () => refresh().catch((error) => showError(snapshots, error)));
  if (caller.is_administrator)
    repeat(signal, POLICIES_EVERY_MS, () => refreshPolicies().catch((error) => showError(quotas, error)));
}
