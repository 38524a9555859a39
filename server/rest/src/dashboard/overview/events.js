// The recent events as sentences. The nodes report them in their logs. Similar log lines of several
// nodes are combined into one sentence.

import { h } from "../parts/dom.js";
import { counted, list, time } from "../parts/format.js";

/** Lines about the same event within this time are combined. */
const COMBINE_WITHIN_MS = 5_000;
const EVENTS_MAX = 100;
const LINES_MAX = 2_000;

const LEVELS = { warn: "warn", error: "bad" };

/** Messages that repeat the information of another line, or that are not interesting for users. */
const OMITTED = ["a peer disconnected", "cannot connect to a peer", "runtime selected", "sent snapshot"];

/** For each message: how to identify the event, and the sentence for the nodes that logged it. */
const SENTENCES = {
  "became leader": [() => "leads", (nodes, lines) => `${list(nodes)} became the leader of ${groups(lines)}`],
  "lost the connection to a peer": [
    ({ peer }) => peer,
    (nodes, [{ peer }]) => `${list(nodes)} lost the connection to ${peer}`,
  ],
  "connected to a peer": [() => "", connected],
  "audit: done": [({ action }) => action, (_, [{ identity, action }]) => `${identity}: ${action}`],
  "audit: logged in": [({ identity }) => identity, (nodes, [{ identity }]) => `${identity} logged in at ${list(nodes)}`],
  "audit: failed": refusal("could not"),
  "audit: denied": refusal("may not"),
  "membership changed": [() => "", (_, lines) => `The members of ${groups(lines)} changed`],
  "sending snapshot": [() => "", (nodes) => `${list(nodes)} began to send data to a member that lacks it`],
  "installed snapshot": [() => "", (nodes, lines) => `${list(nodes)} received a copy of ${groups(lines)}`],
};

function refusal(verb) {
  return [
    ({ identity, action }) => `${identity} ${action}`,
    (_, [{ identity, action, why }]) => `${identity} ${verb} ${action}: ${why}`,
  ];
}

/** Both nodes of a connection log it. If one node is in most lines, it has come back. */
function connected(nodes, lines) {
  const all = [...new Set([...nodes, ...lines.map(({ peer }) => peer)])].sort();
  const ends = (name) => lines.filter(({ peer }) => peer === name).length;
  const [center, next] = all.toSorted((one, other) => ends(other) - ends(one));
  if (all.length > 2 && ends(center) === ends(next)) return `${list(all)} connected to each other`;
  return `${center} connected to ${list(all.filter((name) => name !== center))}`;
}

function groups(lines) {
  const ids = [...new Set(lines.map((line) => line.group))];
  return ids.length === 1 ? `group ${ids[0]}` : counted(ids.length, "group");
}

/** The fields that explain a message to users. The others are in the tooltip. */
const EXPLANATIONS = ["evidence", "why", "reason", "error"];

function plain(nodes, [fields], message) {
  const subjects = ["bucket", "group", "member", "peer"].filter((name) => name in fields);
  const about = subjects.map((name) => `${name} ${fields[name]}`).join(", ");
  const why = EXPLANATIONS.map((name) => fields[name]).find(Boolean);
  const text = message.replace(/^finding: /, "").replace(/^finding has ended: /, "it is no longer true that ");
  return `${list(nodes)}: ${text}${about && ` (${about})`}${why ? `: ${why}` : ""}`;
}

function details({ fields }) {
  return Object.entries(fields)
    .map(([name, value]) => `${name}: ${value}`)
    .join("\n");
}

/** The log lines of all nodes, without duplicates. */
export class Events {
  #lines = new Map();

  add(node, lines) {
    for (const line of lines) {
      if (OMITTED.includes(line.message)) continue;
      this.#lines.set(`${node} ${line.at_ms} ${line.message} ${JSON.stringify(line.fields)}`, { node, ...line });
    }
    const tooMany = Math.max(0, this.#lines.size - LINES_MAX);
    for (const oldest of [...this.#lines.keys()].slice(0, tooMany)) this.#lines.delete(oldest);
  }

  /** Returns the events, latest first. */
  #events() {
    const events = [];
    for (const line of [...this.#lines.values()].sort((one, other) => one.at_ms - other.at_ms)) {
      const [subject] = SENTENCES[line.message] ?? [JSON.stringify];
      // Leaders are combined for each node. All nodes that lost the same peer are one event.
      const same = `${line.message} ${line.message === "became leader" ? line.node : subject(line.fields)}`;
      const last = events.findLast((event) => event.same === same);
      if (last && line.at_ms - last.at_ms < COMBINE_WITHIN_MS) last.lines.push(line);
      else events.push({ same, at_ms: line.at_ms, lines: [line] });
    }
    return events.slice(-EVENTS_MAX).reverse();
  }

  list() {
    const items = this.#events().map(({ at_ms, same, lines }) => {
      const { message, level } = lines[0];
      const nodes = [...new Set(lines.map((line) => line.node))].sort();
      const format = SENTENCES[message]?.[1] ?? plain;
      const text = format(
        nodes,
        lines.map((line) => line.fields),
        message,
      );
      return h(
        "li",
        { "data-key": `${at_ms} ${same}` },
        h("time", {}, time(at_ms)),
        h("span", { class: LEVELS[level] ?? null, title: details(lines[0]) }, text),
      );
    });
    return items.length
      ? h("ul", { class: "events", tabindex: 0, "aria-label": "Recent events" }, items)
      : h("p", { class: "empty" }, "Nothing has happened lately.");
  }
}
