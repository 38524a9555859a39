// The members of the cluster: the table, and the dialogs to add, remove and promote members.

import { stateWithFindings } from "../overview/nodes.js";
import { get, send } from "../parts/api.js";
import { caller } from "../parts/caller.js";
import { dialog, field } from "../parts/dialog.js";
import { command, h, notice, render } from "../parts/dom.js";
import { counted, list } from "../parts/format.js";

/**
 * The pause between two requests for a transfer, and the most requests. A leader does not hand over
 * to a member that lags behind.
 */
const TRANSFER_PAUSE_MS = 500;
const TRANSFER_REQUESTS_MAX = 20;

const pause = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

export function memberTable({ cluster, nodes, findings }) {
  const state = (member) => {
    const node = nodes.find(({ name }) => name === member.name)?.node;
    const { level, word, why } = stateWithFindings({ member, node }, findings);
    return h("span", { class: `state ${level}`, title: why }, word);
  };
  const row = (member) =>
    h(
      "tr",
      { "data-key": member.name },
      h("td", {}, h("span", { class: "name" }, member.name), h("span", { class: "note" }, ` ${member.address}`)),
      h("td", {}, state(member)),
      h("td", { class: "optional" }, member.role),
      h("td", { class: "number optional" }, counted(member.leader_count, "group")),
      caller.is_administrator && h("td", { class: "actions" }, actions(member, cluster)),
    );
  const titles = ["Node", "State", "Role", "Leads"].map((title, index) =>
    h("th", { scope: "col", class: ["", "", "optional", "number optional"][index] }, title),
  );
  return h(
    "table",
    { class: "cards" },
    h(
      "thead",
      {},
      h("tr", {}, titles, caller.is_administrator && h("th", {}, h("span", { class: "unseen" }, "Actions"))),
    ),
    h("tbody", {}, cluster.members.map(row)),
  );
}

function actions(member, cluster) {
  return [
    h(
      "button",
      {
        class: "small",
        disabled: !member.reachable || member.role !== "voter",
        onclick: () => transfer(member, cluster),
      },
      "Make leader",
    ),
    h("button", { class: "small", disabled: cluster.members.length === 1, onclick: () => remove(member) }, "Remove"),
  ];
}

function transfer({ name }, { groups }) {
  const progress = h(
    "p",
    { class: "note", role: "status" },
    "The node keeps these groups until their next election, for example until it restarts.",
  );
  const choice = h(
    "select",
    { name: "group" },
    h("option", { value: "" }, `all ${groups.length} groups`),
    groups.map(({ id, leader }) => h("option", { value: id }, `group ${id}, now led by ${leader ?? "nobody"}`)),
  );
  return dialog({
    title: `Make ${name} the leader`,
    fields: [field("Of", choice), progress],
    label: "Transfer",
    action: async ({ group }) => {
      for (let times = 0; times < TRANSFER_REQUESTS_MAX; times++) {
        await send("POST", `v1/members/${encodeURIComponent(name)}/transfer`, undefined, {
          query: { group: group || null },
        });
        await pause(TRANSFER_PAUSE_MS);
        const wanted = (await get("cluster")).groups.filter(({ id }) => !group || String(id) === group);
        const led = wanted.filter(({ leader }) => leader === name);
        render(progress, `${name} leads ${led.length} of ${counted(wanted.length, "group")}.`);
        if (led.length === wanted.length) return notice(`${name} leads ${group ? `group ${group}` : "all groups"}`);
      }
      throw new Error("Some groups still have other leaders. They keep them while this node lags behind.");
    },
  });
}

function remove({ name, reachable }) {
  return dialog({
    title: `Remove ${name}?`,
    fields: [
      h(
        "p",
        {},
        reachable
          ? `${name} hands over what it leads, leaves the cluster and stops.`
          : `${name} loses its place, whether it comes back or not.`,
      ),
      h("p", {}, "To join again, it needs an empty data directory."),
    ],
    label: `Remove ${name}`,
    isDangerous: true,
    action: async () => {
      await send("DELETE", `v1/members/${encodeURIComponent(name)}`);
      notice(`${name} is leaving`);
    },
  });
}

/** Returns the first free name like `n4`. */
function nextName(members) {
  let number = members.length + 1;
  while (members.some(({ name }) => name === `n${number}`)) number += 1;
  return `n${number}`;
}

export function addNode(cluster) {
  const { members } = cluster;
  const name = nextName(members);
  const seeds = members
    .filter(({ reachable }) => reachable)
    .map(({ address }) => address)
    .join(",");
  const isEncrypted = location.protocol === "https:";
  const options = [
    `drey start --name ${name} --data-dir ${name}`,
    "--listen ADDRESS:9000",
    `--join ${seeds}`,
    caller.has_secret && "--cluster-secret-file cluster.secret",
    isEncrypted && `--tls-cert ${name}.crt --tls-key ${name}.key`,
    caller.requires_certificates && "--tls-ca ca.crt",
  ];
  return dialog({
    title: "Add a node",
    fields: [
      h("p", {}, "On its machine, with an address that the others reach:"),
      command(options.filter(Boolean).join(" \\\n  ")),
      caller.has_secret && h("p", { class: "note" }, "The cluster secret is the same file as on the other nodes."),
      isEncrypted &&
        h("p", { class: "note" }, "This creates its certificate: ", h("code", {}, `drey cert node ${name} ADDRESS`)),
    ],
  });
}

export function inviteNode({ members }) {
  return dialog({
    title: "Add a running node",
    fields: [
      h(
        "p",
        {},
        "The node must be empty and stand alone. ",
        list(members.map(({ name }) => name)),
        members.length === 1 ? " invites" : " invite",
        " it.",
      ),
      field(
        "Name in the cluster",
        h("input", { name: "name", required: true, value: nextName(members), autocomplete: "off" }),
      ),
      field(
        "Address",
        h("input", { name: "address", required: true, placeholder: "10.0.0.4:9000", autocomplete: "off" }),
      ),
    ],
    label: "Add",
    action: async (body) => {
      await send("POST", "join", body);
      notice(`${body.name} has joined`);
    },
  });
}
