// The tokens: the table, and the dialogs to create and revoke them.

import { send } from "../parts/api.js";
import { caller, logIn } from "../parts/caller.js";
import { check, dialog, field } from "../parts/dialog.js";
import { command, h, notice } from "../parts/dom.js";
import { moment, TTL_PATTERN } from "../parts/format.js";

const FIRST =
  "This is the first token. As soon as it exists, every call needs one, also those of your programs. " +
  "It is an administrator's, and this page uses it at once.";

export function tokenTable(tokens) {
  const none = "There are no tokens: everybody whom the nodes serve may use all buckets.";
  if (!tokens.length) return h("p", { class: "empty" }, none);
  const row = ({ name, admin, grants, roles, commands, certificate, expires_ms, disabled }) =>
    h(
      "tr",
      { "data-key": name },
      h("td", {}, h("span", { class: "name" }, name), certificate && h("span", { class: "note" }, " by certificate")),
      h(
        "td",
        {},
        admin
          ? "everything"
          : grants.length + roles.length
            ? [...grants, ...roles.map((role) => `role ${role}`)].map((it, at) => [at > 0 && ", ", h("code", {}, it)])
            : "see the state of the cluster",
        commands?.length > 0 && [", only the commands ", h("code", {}, commands.join(" "))],
      ),
      h("td", { class: "optional" }, disabled ? "disabled" : expires_ms ? moment(expires_ms) : "never"),
      h("td", { class: "actions" }, h("button", { class: "small", onclick: () => revoke(name) }, "Revoke")),
    );
  const head = ["Name", "May", "Expires"].map((title) =>
    h("th", { scope: "col", class: title === "Expires" && "optional" }, title),
  );
  return h(
    "table",
    { class: "cards" },
    h("thead", {}, h("tr", {}, head, h("th", {}, h("span", { class: "unseen" }, "Actions")))),
    h("tbody", {}, tokens.map(row)),
  );
}

export async function createToken(isFirst) {
  const made = await dialog({
    title: "New token",
    fields: [
      isFirst && h("p", { class: "warning" }, FIRST),
      field(
        "Name",
        h("input", { name: "name", required: true, autocomplete: "off", value: isFirst ? "root" : "" }),
        "Who is to use it.",
      ),
      !isFirst &&
        field(
          "Grants",
          h("input", { name: "grants", autocomplete: "off", placeholder: "app-*:write config/web/*:read" }),
          "Buckets or prefixes, and what may be done with them: read, write or admin.",
        ),
      !isFirst && check("Administrator", { name: "admin" }, "May do everything."),
      !isFirst &&
        field(
          "Valid for",
          h("input", {
            name: "expires",
            pattern: TTL_PATTERN,
            autocomplete: "off",
            placeholder: "ever",
            title: "A number with a unit, such as 12h or 90d",
          }),
        ),
    ],
    label: "Create",
    action: async ({ name, grants = "", admin, expires }) => {
      const body = {
        name,
        grants: grants.split(/[\s,]+/).filter(Boolean),
        admin: isFirst || Boolean(admin),
        expires: expires || undefined,
      };
      const created = await send("POST", "v1/tokens", body);
      if (isFirst) await logIn(created.token);
      return created;
    },
  });
  if (!made) return;
  await dialog({
    title: `The token of ${made.name}`,
    fields: [h("p", {}, "Copy it now: nobody can read it later."), command(made.token)],
  });
  // Show the new login in the header.
  if (isFirst) location.reload();
}

function revoke(name) {
  return dialog({
    title: `Revoke the token of ${name}?`,
    fields: [
      h(
        "p",
        {},
        name === caller.name
          ? "This is the token that you use: you will be logged out."
          : "Whoever uses it is refused at once.",
      ),
    ],
    label: "Revoke",
    isDangerous: true,
    action: async () => {
      await send("DELETE", `v1/tokens/${encodeURIComponent(name)}`);
      notice(`Revoked the token of ${name}`);
    },
  });
}
