// Asks before an unsaved edit is lost: by closing its editor, following a link, or leaving the page.

import { dialog } from "./dialog.js";
import { h } from "./dom.js";

let isChanged = () => false;

/** Protects the text of a field from now on, for as long as the field is on the page. */
export function protect(field) {
  const original = field.value;
  isChanged = () => field.isConnected && field.value !== original;
}

/** Returns whether no edit is unsaved, or the user gives it up. */
export async function mayDiscard() {
  if (!isChanged()) return true;
  const agrees = await dialog({
    title: "Discard your changes?",
    fields: [h("p", {}, "The value that you have edited is not saved.")],
    label: "Discard",
    isDangerous: true,
    action: () => true,
  });
  return Boolean(agrees);
}

/** Calls `show` for each new link, unless the user stays with an edit. */
export function onNavigation(show) {
  window.addEventListener("beforeunload", (event) => {
    if (isChanged()) event.preventDefault();
  });
  window.addEventListener("hashchange", async ({ oldURL }) => {
    if (await mayDiscard()) show();
    else history.replaceState(null, "", oldURL);
  });
}
