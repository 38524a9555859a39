// The login form, for clusters with tokens.

import { logIn } from "./parts/caller.js";
import { field } from "./parts/dialog.js";
import { command, h, render, replace } from "./parts/dom.js";
import { errorMessage } from "./parts/problem.js";

/** Says how the browser gets a certificate. Without one, the node accepts no token either. */
export function askForCertificate(main) {
  replace(
    main,
    h(
      "section",
      { class: "panel login" },
      h("h1", {}, "A certificate is missing"),
      h("p", {}, "This node serves only clients with a certificate. Convert yours for the browser:"),
      command("openssl pkcs12 -export \\\n  -in app.crt -inkey app.key \\\n  -out app.p12"),
      h("p", {}, "Import the new file in the browser's settings, and restart the browser."),
      h("p", { class: "note" }, "An administrator creates one with ", h("code", {}, "drey cert client NAME"), "."),
    ),
  );
}

/** Shows the login form until the node accepts a token. */
export function askForToken(main) {
  return new Promise((resolve) => {
    const errorBox = h("div", { role: "alert" });
    const token = h("input", { name: "token", type: "password", required: true, autocomplete: "current-password" });
    const submit = async (event) => {
      event.preventDefault();
      try {
        await logIn(token.value.trim());
        resolve();
      } catch (error) {
        render(errorBox, h("p", { class: "problem" }, errorMessage(error)));
        token.select();
      }
    };
    const form = h(
      "form",
      { onsubmit: submit },
      h("h1", {}, "Log in"),
      field("Token", token),
      errorBox,
      h("button", { class: "main", type: "submit" }, "Log in"),
      h("p", { class: "note" }, "An administrator creates tokens with ", h("code", {}, "drey token create NAME"), "."),
    );
    replace(main, h("section", { class: "panel login" }, form));
    token.focus();
  });
}
