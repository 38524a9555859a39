// Small charts: a few lines over the last minutes, with the latest values or those at the pointer.

import { h, render } from "../parts/dom.js";
import { duration } from "../parts/format.js";

const WIDTH = 600;
const HEIGHT = 100;

/** Rounds up to 1, 2, 5, 10, 20…, so that the scale changes rarely and the lines do not jump. */
function ceiling(number) {
  const power = 10 ** Math.floor(Math.log10(Math.max(number, 1e-9)));
  return power * [1, 2, 5, 10].find((step) => step * power >= number * 0.999);
}

/** Several charts that show their values at the same time when the pointer is on one of them. */
export class Charts {
  #charts;
  #slots = [];
  #pointed = null;

  constructor(charts) {
    this.#charts = charts.map((chart) => new Chart(chart, (position) => this.#point(position)));
    this.element = h(
      "section",
      { class: "charts", "aria-label": "The last five minutes" },
      this.#charts.map((chart) => chart.element),
    );
  }

  show(slots) {
    this.#slots = slots;
    this.#charts.forEach((chart) => chart.show(slots, this.#pointed));
  }

  /** Selects a time. `position` is between 0 and 1, or null for the latest values. */
  #point(position) {
    const last = this.#slots.length - 1;
    this.#pointed = position === null || last < 0 ? null : Math.min(last, Math.max(0, Math.round(position * last)));
    this.show(this.#slots);
  }
}

class Chart {
  /**
   * Each of the `lines` has the `name` of a value in the slots, a `label` and a `class`. A line
   * that `isRare` is drawn only if it has a value above zero. `format` returns a value's number and
   * unit. The scale ends at `least` or above.
   */
  constructor({ title, lines, format, least }, point) {
    Object.assign(this, { title, lines, least });
    this.format = (value) => (value === null || value === undefined ? ["–", ""] : format(value));
    this.values = h("dl");
    this.when = h("span", { class: "note" });
    this.top = h("span", { class: "top" });
    this.drawing = h("svg:svg", { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none", role: "img" });
    const plot = h("div", { class: "plot" }, this.drawing, this.top);
    plot.addEventListener("pointermove", (event) => {
      const { left, width } = plot.getBoundingClientRect();
      point((event.clientX - left) / width);
    });
    plot.addEventListener("pointerleave", () => point(null));
    const times = h("div", { class: "times", "aria-hidden": "true" }, h("span", {}, "5 min ago"), h("span", {}, "now"));
    this.element = h("article", { class: "panel chart" }, h("h2", {}, title, this.when), this.values, plot, times);
  }

  show(slots, pointed) {
    const latest = slots.length - 1;
    this.#showValues(slots[pointed ?? latest] ?? {}, pointed !== null);
    const all = this.lines.flatMap((line) => slots.map((slot) => slot[line.name] ?? 0));
    const highest = ceiling(Math.max(this.least, ...all));
    render(this.top, this.format(highest).join(" ").replace(/\.0+ /, " "));

    const x = (index) => ((index / Math.max(1, latest)) * WIDTH).toFixed(1);
    const y = (value) => (HEIGHT - (value / highest) * HEIGHT).toFixed(1);
    const level = (at) => h("svg:line", { x1: 0, x2: WIDTH, y1: at, y2: at });
    const cursor = (at) => h("svg:line", { class: "cursor", x1: x(at), x2: x(at), y1: 0, y2: HEIGHT });
    const drawn = this.lines.filter((line) => !line.isRare || slots.some((slot) => slot[line.name] > 0));
    const lines = drawn.map((line) => {
      const values = slots.map((slot) => slot[line.name] ?? null);
      return h("svg:path", { class: line.class, d: path(values, x, y) });
    });
    render(this.drawing, level(0), level(HEIGHT), pointed !== null && cursor(pointed), lines);
    const words = this.lines.map((line) => `${line.label} ${this.format(slots[latest]?.[line.name]).join(" ")}`);
    this.drawing.setAttribute("aria-label", `${this.title}: ${words.join(", ")}`);
  }

  #showValues(slot, isPointed) {
    const values = this.lines.map((line) => {
      const [number, unit] = this.format(slot[line.name]);
      return h("div", {}, h("dt", { class: line.class }, line.label), h("dd", {}, number, " ", h("small", {}, unit)));
    });
    render(this.values, values);
    render(this.when, !isPointed ? "" : slot.ago_ms ? `${duration(slot.ago_ms)} ago` : "now");
  }
}

/** Returns the path of a line through the values, with gaps for missing ones. */
function path(values, x, y) {
  const step = (value, index) => {
    if (value === null) return "";
    const isFirst = index === 0 || values[index - 1] === null;
    // A line without length shows a single value as a dot.
    return isFirst ? `M${x(index)} ${y(value)}h0` : `L${x(index)} ${y(value)}`;
  };
  return values.map(step).join("");
}
