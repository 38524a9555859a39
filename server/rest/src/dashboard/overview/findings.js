// What the nodes find wrong, each with its evidence and its next step.

import { h, icon } from "../parts/dom.js";
import { time } from "../parts/format.js";

/** Makes a text of the nodes a sentence. What stands between backticks is a command. */
function sentence(text) {
  const parts = `${text}.`.split("`");
  parts[0] = parts[0].replace(/^[a-z](?=[a-z]* )/, (first) => first.toUpperCase());
  return parts.map((part, at) => (at % 2 ? h("code", {}, part) : part));
}

/** Returns the summary of a finding as a heading. The name of a member keeps its case. */
export function headline({ summary, member }) {
  return member && summary.startsWith(`${member} `) ? summary : summary[0].toUpperCase() + summary.slice(1);
}

export function findingList(findings) {
  const item = (finding) =>
    h(
      "li",
      { "data-key": finding.summary, class: finding.is_notice ? "notice" : "warn" },
      finding.is_notice ? h("i") : icon("warn"),
      h("h2", {}, headline(finding), !finding.is_notice && h("span", { class: "note" }, `since ${time(finding.since_ms)}`)),
      h("p", {}, sentence(finding.evidence)),
      h("p", {}, h("span", { class: "soft" }, "Next: "), sentence(finding.next)),
    );
  return findings.length > 0 && h("ul", { class: "panel", "aria-label": "Findings" }, findings.map(item));
}
