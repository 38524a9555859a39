// The table of nodes with their resources, and the map of groups with their leaders.

import { h } from "../parts/dom.js";
import { bytes, counted, duration } from "../parts/format.js";
import { stateOf } from "./summary.js";

/** With more groups than this, the cells of the map are too small for numbers. */
const NUMBERED_GROUPS_MAX = 64;

/** A smaller lag counts as none, because the nodes report their positions at different times. */
const LAG_NORMAL_MAX = 100;

const DISK = { low: ["warn", "almost full"], exhausted: ["bad", "full: takes no data"] };

function disk({ disk_bytes, free_bytes, disk_space }) {
  const [level, word] = DISK[disk_space] ?? ["", ""];
  const used = `${Math.max(1, (100 * disk_bytes) / (disk_bytes + free_bytes)).toFixed(1)}%`;
  return [
    h("span", {}, bytes(disk_bytes)),
    h("span", { class: `note ${level}` }, word || `${bytes(free_bytes)} free`),
    level && h("span", { class: `bar ${level}`, "aria-hidden": "true" }, h("i", { style: { width: used } })),
  ];
}

/** Returns the state of a member. A member with findings is not shown as healthy. */
export function stateWithFindings({ member, node }, findings) {
  const warnings = findings.filter((finding) => finding.member === member.name && !finding.is_notice);
  const state = stateOf({ member, node });
  if (state.level !== "good" || warnings.length === 0) return state;
  const why = warnings.map((finding) => finding.summary).join("; ");
  return { ...state, level: "warn", word: counted(warnings.length, "warning"), why };
}

function row({ member, node, lag_entries: lag, activity }, seenBy, findings) {
  const state = stateWithFindings({ member, node }, findings);
  const usage = node?.metadata;
  const cpu = activity?.steps.at(-1)?.cpu;
  const name =
    member.name === seenBy
      ? member.name
      : h("a", { href: `//${member.address}/`, title: "Open the dashboard of this node" }, member.name);
  const cell = (label, ...content) =>
    h("td", { class: "number", "data-label": label }, content.some((part) => part !== undefined) ? content : "–");
  return h(
    "tr",
    { "data-key": member.name, class: state.name },
    h("td", { class: "keeps" }, h("span", { class: "name" }, name), h("span", { class: "note" }, member.address)),
    h(
      "td",
      { class: "keeps" },
      h("span", { class: `state ${state.level}`, title: state.why }, state.word),
      h("span", { class: "note" }, usage ? `for ${duration(usage.uptime_ms)}` : ""),
    ),
    cell("Leads", counted(member.leader_count, "group")),
    cell("Lag", lag === undefined ? undefined : lag <= LAG_NORMAL_MAX ? "none" : counted(lag, "entry", "entries")),
    cell("CPU", cpu === undefined ? undefined : `${cpu.toFixed(2)} cores`),
    cell("Memory", usage && bytes(usage.memory_bytes)),
    cell("Disk", usage && disk(usage)),
  );
}

export function nodeTable(nodes, seenBy, findings) {
  const titles = ["Leads", "Lag", "CPU", "Memory", "Disk"].map((title) =>
    h("th", { class: "number", scope: "col" }, title),
  );
  return h(
    "table",
    { class: "nodes" },
    h("thead", {}, h("tr", {}, h("th", { scope: "col" }, "Node"), h("th", { scope: "col" }, "State"), titles)),
    h(
      "tbody",
      {},
      nodes.map((node) => row(node, seenBy, findings)),
    ),
  );
}

/** Creates a map with a row for each node and a cell for each group. */
export function groupMap(members, groups) {
  const cell = (group, name) => {
    const leads = group.leader === name;
    const title = `Group ${group.id}: ${group.leader ? `led by ${group.leader}` : "no leader"}`;
    return h("span", { class: leads ? "leads" : group.leader ? null : "leaderless", title }, group.id);
  };
  const many = groups.length > NUMBERED_GROUPS_MAX ? "many" : "";
  const rows = members.map(({ name }) => {
    const led = groups.filter((group) => group.leader === name);
    const label = led.length
      ? `${name} leads the groups ${led.map((group) => group.id).join(", ")}`
      : `${name} leads no group`;
    return [
      h("span", { class: "name" }, name),
      h(
        "div",
        { class: `cells ${many}`, role: "img", "aria-label": label },
        groups.map((group) => cell(group, name)),
      ),
    ];
  });
  return h("div", { class: "map" }, rows);
}
