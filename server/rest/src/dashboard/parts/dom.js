// Creates and updates elements without a framework. Text is never parsed as HTML, neither here nor
// in the code that uses this module.

const SVG = "http://www.w3.org/2000/svg";

// The event handlers that `render` copies from a new element to an existing one.
const HANDLERS = ["onclick", "oninput", "onchange", "onsubmit", "onkeydown", "onfocus"];

/**
 * Creates an element. A name like `svg:path` creates an SVG element. Properties that start with
 * `on` are event handlers, and `style` is an object. All others are attributes.
 */
export function h(name, properties, ...children) {
  const made = name.startsWith("svg:") ? document.createElementNS(SVG, name.slice(4)) : document.createElement(name);
  for (const [key, value] of Object.entries(properties ?? {})) {
    if (key.startsWith("on")) made[key] = value;
    else if (key === "style") for (const [one, size] of Object.entries(value)) made.style.setProperty(one, size);
    else if (value !== false && value !== null && value !== undefined)
      made.setAttribute(key, value === true ? "" : value);
  }
  made.append(...withoutEmpty(children));
  return made;
}

function withoutEmpty(children) {
  return children.flat(Infinity).filter((child) => child !== null && child !== undefined && child !== false);
}

/** Replaces the children of an element with exactly these elements. */
export function replace(parent, ...children) {
  parent.replaceChildren(...withoutEmpty(children));
}

/**
 * Updates an element so that it looks as if it had these children. Similar children are changed in
 * place, so that the focus, selections and scroll positions are kept. `data-key` identifies the
 * items of a list. Use `replace` for elements that the caller keeps and changes later.
 */
export function render(parent, ...children) {
  const fresh = withoutEmpty(children).map((child) => (child instanceof Node ? child : document.createTextNode(child)));
  const keyed = new Map();
  for (const child of parent.children) if (child.dataset?.key) keyed.set(child.dataset.key, child);
  let place = parent.firstChild;
  for (const child of fresh) {
    const key = child.dataset?.key;
    const known = key ? keyed.get(key) : place;
    if (known && known !== child && isSimilar(known, child)) {
      update(known, child);
      if (known === place) place = place.nextSibling;
      else parent.insertBefore(known, place);
    } else if (child === place) {
      place = place.nextSibling;
    } else {
      parent.insertBefore(child, place);
    }
  }
  while (place) {
    const next = place.nextSibling;
    place.remove();
    place = next;
  }
}

function isSimilar(one, other) {
  return one.nodeName === other.nodeName && one.dataset?.key === other.dataset?.key;
}

function update(known, fresh) {
  if (known.nodeType === Node.TEXT_NODE) {
    if (known.data !== fresh.data) known.data = fresh.data;
    return;
  }
  for (const { name } of [...known.attributes]) {
    if (name !== "style" && !fresh.hasAttribute(name)) known.removeAttribute(name);
  }
  for (const { name, value } of fresh.attributes) {
    // The content security policy forbids the attribute `style`, but not the property.
    if (name !== "style" && known.getAttribute(name) !== value) known.setAttribute(name, value);
  }
  if (known.style.cssText !== fresh.style.cssText) known.style.cssText = fresh.style.cssText;
  for (const handler of HANDLERS) if (known[handler] !== fresh[handler]) known[handler] = fresh[handler];
  render(known, ...fresh.childNodes);
}

const ICONS = {
  copy: "M6 6V3h10v10h-3M3 6h10v10H3z",
  dark: "M16 11.500A7 7 0 1 1 8.500 3 5.500 5.500 0 0 0 16 11.500z",
  right: "M7 4.500 12.500 10 7 15.500",
  down: "M4.500 7 10 12.500 15.500 7",
  left: "M12.500 4.500 7 10l5.500 5.500",
  good: "M4 10.500 8.500 15 16 6",
  warn: "M10 3 18 17H2zM10 8v4M10 14.500v.1",
  bad: "M5 5l10 10M15 5 5 15",
};

/** Creates an icon. Screen readers ignore it. */
export function icon(name) {
  return h("svg:svg", { viewBox: "0 0 20 20", "aria-hidden": "true" }, h("svg:path", { d: ICONS[name] }));
}

/** Shows a short message about a completed action. */
export function notice(text) {
  const place = document.getElementById("notice");
  place.textContent = text;
  clearTimeout(notice.timer);
  notice.timer = setTimeout(() => (place.textContent = ""), 4000);
}

/** Creates a button that copies a text. */
export function copyButton(text, what) {
  const copy = async () => {
    try {
      await navigator.clipboard.writeText(text);
      notice(`Copied ${what}`);
    } catch {
      // Browsers allow this only with TLS and on localhost.
      notice("This browser does not let the page copy. Select the text instead.");
    }
  };
  return h(
    "button",
    { class: "plain icon", type: "button", "aria-label": `Copy ${what}`, title: `Copy ${what}`, onclick: copy },
    icon("copy"),
  );
}

/** Creates a command with a button to copy it. */
export function command(text) {
  return h("div", { class: "command" }, h("code", {}, text), copyButton(text, "the command"));
}
