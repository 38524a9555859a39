// Dialogs that confirm or collect the input of an action.

import { h, render } from "./dom.js";
import { errorMessage } from "./problem.js";

/**
 * Shows a form in a dialog until its action succeeds or the user closes it. Errors of the action
 * are shown in the dialog, so that the input is not lost. Returns the result of the action, or
 * undefined if the user cancelled.
 *
 * `fields` are elements. The values of those with a `name` are passed to the action. `prepare` runs
 * before the action is possible, and returns whether there is something to do.
 */
export function dialog({ title, fields = [], action, label, isDangerous = false, prepare }) {
  return new Promise((resolve) => {
    let done;
    const closed = new AbortController();
    const errorBox = h("div", { role: "alert" });
    const submit = action && h("button", { class: isDangerous ? "main danger" : "main", type: "submit" }, label);
    const fail = (error) =>
      !closed.signal.aborted && render(errorBox, h("p", { class: "problem" }, errorMessage(error)));
    const act = async (event) => {
      event.preventDefault();
      if (!action) return made.close();
      submit.disabled = true;
      render(errorBox);
      try {
        done = await action(Object.fromEntries(new FormData(event.target)));
        made.close();
      } catch (error) {
        fail(error);
      }
      submit.disabled = false;
    };
    const heading = h("h2", { id: "dialog-title" }, title);
    const close = h("button", { type: "button", onclick: () => made.close() }, action ? "Cancel" : "Close");
    const form = h("form", { onsubmit: act }, heading, ...fields, errorBox, h("footer", {}, close, submit));
    const made = h("dialog", { "aria-labelledby": "dialog-title" }, form);
    made.addEventListener("close", () => {
      closed.abort();
      made.remove();
      resolve(done);
    });
    // A click outside of the dialog closes it, unless it has input fields.
    made.addEventListener("click", (event) => {
      if (event.target === made && !form.querySelector("input, textarea, select")) made.close();
    });
    document.body.append(made);
    made.showModal();
    if (prepare) {
      submit.disabled = true;
      prepare(submit, closed.signal).then((isUseful) => (submit.disabled = !isUseful), fail);
    }
  });
}

/** Creates a field with a label. */
export function field(label, control, note) {
  return h("label", { class: "field" }, h("span", {}, label), control, note && h("span", { class: "note" }, note));
}

/** Creates a checkbox with a label. */
export function check(label, properties, note) {
  const text = h("span", {}, label, note && h("span", { class: "note" }, h("br"), note));
  return h("label", { class: "check" }, h("input", { type: "checkbox", ...properties }), text);
}
