// Shows errors.

import { Refused } from "./api.js";
import { h, render } from "./dom.js";

/** Returns the message of an error as a sentence, with a capital letter and a full stop. */
export function errorMessage(error) {
  const text = error.message;
  return `${text.charAt(0).toUpperCase()}${text.slice(1)}${/[.!?]$/.test(text) ? "" : "."}`;
}

/**
 * Shows the error in place of the data. If the node does not answer at all, the last data stays,
 * and the page shows a banner.
 */
export function showError(container, error) {
  if (error instanceof Refused) render(container, h("p", { class: "empty" }, errorMessage(error)));
}

/** Returns whether a read failed because its bucket was dropped, or may no longer be read. */
export function isGone(error) {
  return error instanceof Refused && [403, 404].includes(error.status);
}
