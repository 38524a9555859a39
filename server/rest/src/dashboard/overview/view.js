// The view "Overview": the health and the activity of the cluster, and recent events.

import { get } from "../parts/api.js";
import { caller } from "../parts/caller.js";
import { h, render, replace } from "../parts/dom.js";
import { counted, latencyInParts, rateInParts } from "../parts/format.js";
import { repeat } from "../parts/repeat.js";
import { Charts } from "./chart.js";
import { Events } from "./events.js";
import { findingList } from "./findings.js";
import { History } from "./history.js";
import { groupMap, nodeTable } from "./nodes.js";
import { regionLines } from "./regions.js";
import { summary } from "./summary.js";

const EVERY_MS = 2_000;

// These outlive the view, so that it is complete immediately when the user returns to it.
const history = new History();
const events = new Events();
let latest = null;
let answered = new Set();

/** Returns the nodes that may answer while this one does not. */
export function otherNodes() {
  const members = latest?.cluster.members ?? [];
  return members.filter((member) => member.reachable && member.name !== latest.cluster.seen_by);
}

const latency = (of) => [
  { name: `${of}_p50_us`, label: "median", class: `${of}s usual` },
  { name: `${of}_p99_us`, label: "p99", class: `${of}s` },
];

export function open(main, signal) {
  const sentence = h("section", { class: "summary", role: "status" });
  const findings = h("div", { class: "findings" });
  const charts = new Charts([
    {
      title: "Operations",
      lines: [
        { name: "reads", label: "reads", class: "reads" },
        { name: "writes", label: "writes", class: "writes" },
        { name: "failures", label: "failed", class: "failures", isRare: true },
      ],
      format: rateInParts,
      least: 10,
    },
    { title: "Latency of reads", lines: latency("read"), format: latencyInParts, least: 1_000 },
    { title: "Latency of writes", lines: latency("write"), format: latencyInParts, least: 1_000 },
  ]);
  const nodes = h("div", { class: "wide" });
  const map = h("div", { class: "body" });
  const groups = h("span", { class: "end note" });
  const news = h("div");
  const panel = (title, beside, ...content) =>
    h("section", { class: "panel" }, h("header", {}, h("h2", {}, title), beside), content);
  replace(
    main,
    sentence,
    findings,
    charts.element,
    panel("Nodes", null, nodes),
    h("div", { class: "below" }, panel("Leaders of the groups", groups, map), panel("Recent events", null, news)),
  );

  const show = () => {
    const { cluster, nodes: answers } = latest;
    const all = cluster.members.map((member) => ({ member, ...answers.find((one) => one.name === member.name) }));
    render(sentence, [...summary(all, cluster.groups, latest.backup, latest.findings), ...regionLines(latest.regions)]);
    render(findings, findingList(latest.findings));
    charts.show(history.slots());
    render(nodes, nodeTable(all, cluster.seen_by, latest.findings));
    render(groups, counted(cluster.groups.length, "group"));
    render(map, groupMap(cluster.members, cluster.groups));
    render(
      news,
      caller.is_administrator ? events.list() : h("p", { class: "empty" }, "Only administrators see the log."),
    );
  };

  let since_ms = 0;
  if (latest) show();
  repeat(signal, EVERY_MS, async () => {
    try {
      latest = await get("v1/overview", { query: { since_ms }, signal });
    } catch {
      // Keep the last data. The page shows a banner while the node does not answer.
      return;
    }
    for (const { name, activity, log } of latest.nodes) {
      history.add(name, activity.steps);
      events.add(name, log);
    }
    // A node that did not answer last time has older steps that are still missing.
    const names = new Set(latest.nodes.map(({ name }) => name));
    since_ms = [...names].every((name) => answered.has(name)) ? history.since_ms : 0;
    answered = names;
    show();
  });
}
