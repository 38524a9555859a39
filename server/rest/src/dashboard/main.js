// The entry point of the page: the header, the navigation between the views, and the connection.

import { connection } from "./parts/api.js";
import { caller, loadCaller, logOut } from "./parts/caller.js";
import { dialog } from "./parts/dialog.js";
import { h, icon, render } from "./parts/dom.js";
import { onKey, showKeys } from "./parts/keyboard.js";
import { errorMessage } from "./parts/problem.js";
import { repeat } from "./parts/repeat.js";
import { onNavigation } from "./parts/unsaved.js";
import * as administration from "./administration/view.js";
import * as data from "./data/view.js";
import * as load from "./load/view.js";
import { askForCertificate, askForToken } from "./login.js";
import * as overview from "./overview/view.js";

const VIEWS = {
  overview: { title: "Overview", open: overview.open },
  data: { title: "Data", open: data.open },
  administration: { title: "Administration", open: administration.open },
  calls: { title: "Calls", open: load.open },
};

const RETRY_MS = 1_000;

const main = document.getElementById("main");
const top = document.getElementById("top");
const banner = document.getElementById("connection");
let current = { name: "", abort: new AbortController(), navigate: null };

/** Parses a link such as `#/data/fruits?key=a`: the view, a path in it, and parameters. */
function route() {
  const [path, query = ""] = location.hash.replace(/^#\/?/, "").split(/\?(.*)/);
  const [name, ...rest] = path.split("/");
  const parameters = query
    .split("&")
    .filter(Boolean)
    .map((pair) => pair.split(/=(.*)/));
  return { name: Object.hasOwn(VIEWS, name) ? name : "overview", path: rest, query: Object.fromEntries(parameters) };
}

function show() {
  const { name, path, query } = route();
  if (name === current.name) return current.navigate?.({ path, query });
  current.abort.abort();
  const abort = new AbortController();
  current = { name, abort, navigate: null };
  showHeader();
  document.title = `${VIEWS[name].title} · drey`;
  main.className = name;
  current.navigate = VIEWS[name].open(main, abort.signal, { path, query });
}

function showHeader() {
  const links = Object.entries(VIEWS).map(([name, { title }]) =>
    h("a", { href: `#/${name}`, "aria-current": name === current.name && "page" }, title),
  );
  const grants = [...caller.grants, ...(caller.key_grants ?? [])];
  const isReader = !caller.is_administrator && !grants.some((grant) => !grant.endsWith(":read"));
  const who = [caller.name, isReader && "read-only"].filter(Boolean).join(", ");
  // Some clusters serve everybody, but administrators still need to log in.
  const mayLogIn = caller.is_served && caller.has_tokens && !caller.name;
  const enter = async () => {
    current.abort.abort();
    await askForToken(main);
    location.reload();
  };
  const leave = async () => {
    try {
      await logOut();
    } catch (error) {
      const text = "This browser has forgotten the session. A copy of it would stay valid until it expires.";
      await dialog({
        title: "The cluster has not stored the logout",
        fields: [h("p", {}, text), h("p", { class: "problem" }, errorMessage(error))],
      });
    }
    location.reload();
  };
  render(
    top,
    h(
      "a",
      { class: "brand", href: "#/overview" },
      h("img", { src: "dashboard/icon.svg", alt: "" }),
      h("span", {}, "drey"),
    ),
    caller.is_served && h("nav", { "aria-label": "Views" }, links),
    h("span", { class: "who note" }, caller.is_served && who),
    caller.is_logged_in && h("button", { class: "plain", onclick: leave }, "Log out"),
    mayLogIn && h("button", { class: "plain", onclick: enter }, "Log in"),
    h(
      "button",
      {
        class: "plain icon",
        "aria-label": "Change between light and dark",
        title: "Light or dark (t)",
        onclick: changeTheme,
      },
      icon("dark"),
    ),
    h("button", { class: "plain icon key-help", "aria-label": "Keys", title: "Keys (?)", onclick: showKeys }, "?"),
  );
}

function changeTheme() {
  window.theme.change();
}

/** While the node does not answer, shows a banner and checks regularly whether it is back. */
function watchConnection() {
  let waiting = null;
  connection.addEventListener("lost", () => {
    waiting = new AbortController();
    const others = overview.otherNodes().map(({ name, address }) => [" ", h("a", { href: `//${address}/` }, name)]);
    render(
      banner,
      "This node does not answer. The page goes on by itself when it is back.",
      others.length > 0 && [" Other nodes:", others],
    );
    banner.hidden = false;
    document.body.classList.add("lost");
    repeat(waiting.signal, RETRY_MS, () => loadCaller().catch(() => {}));
  });
  connection.addEventListener("found", () => {
    waiting?.abort();
    banner.hidden = true;
    document.body.classList.remove("lost");
  });
}

/** Waits until the node knows the caller's permissions. It does not while it is starting. */
async function waitForCaller() {
  for (;;) {
    try {
      return await loadCaller();
    } catch (error) {
      render(main, h("p", { class: "soft" }, errorMessage(error)));
      await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
    }
  }
}

async function start() {
  // The fragment of this link is not a view.
  document.querySelector(".skip").onclick = (event) => {
    event.preventDefault();
    main.focus();
  };
  watchConnection();
  await waitForCaller();
  showHeader();
  if (caller.requires_certificates && !caller.has_certificate) return askForCertificate(main);
  if (!caller.is_served) await askForToken(main);
  // A token can be revoked, and a cluster can get its first token.
  connection.addEventListener("unauthenticated", async () => {
    const { is_served } = await loadCaller().catch(() => caller);
    if (!is_served) location.reload();
  });
  Object.entries(VIEWS).forEach(([name, { title }], index) => {
    onKey(String(index + 1), title, () => (location.hash = `#/${name}`));
  });
  onKey("t", "Light or dark", changeTheme);
  onKey("?", "This list", showKeys);
  onNavigation(show);
  show();
}

start();
