// The activity of the cluster in the last five minutes, combined from the steps of each node.

const SLOT_MS = 5_000;
const SLOTS = 60;

/** Allows for different clocks of the nodes, and for steps that arrive late. */
const TOLERANCE_MS = 5_000;

export class History {
  #steps = new Map();

  /** The start of the time range that the next request should load. */
  get since_ms() {
    return Math.max(0, this.#latest() - TOLERANCE_MS);
  }

  #latest() {
    return Math.max(0, ...[...this.#steps.values()].map((steps) => steps.at(-1)?.at_ms ?? 0));
  }

  /** Adds the new steps of a node. */
  add(name, steps) {
    const known = this.#steps.get(name) ?? [];
    const latest = known.at(-1)?.at_ms ?? 0;
    const oldest = this.#latest() - (SLOTS + 1) * SLOT_MS;
    const fresh = steps.filter((step) => step.at_ms > latest);
    this.#steps.set(
      name,
      [...known, ...fresh].filter((step) => step.at_ms > oldest),
    );
  }

  /** Returns the totals of the cluster for each slot of five seconds, oldest first. */
  slots() {
    // The current slot is incomplete, and is left out.
    const end = Math.floor(this.#latest() / SLOT_MS);
    const slots = Array.from({ length: SLOTS }, (_, index) => ({ ago_ms: (SLOTS - 1 - index) * SLOT_MS, nodes: [] }));
    for (const steps of this.#steps.values()) {
      for (const [slot, within] of Map.groupBy(steps, (step) => Math.floor(step.at_ms / SLOT_MS) - end + SLOTS)) {
        slots[slot]?.nodes.push(within);
      }
    }
    return slots.map(({ ago_ms, nodes }) => ({ ago_ms, ...(nodes.length ? totals(nodes) : {}) }));
  }
}

/** Adds the rates of all nodes. Latencies are averages, weighted by the number of operations. */
function totals(nodes) {
  const rate = (name) => nodes.reduce((sum, steps) => sum + mean(steps.map((step) => step[name])), 0);
  const latency = (name, of) => {
    const steps = nodes.flat().filter((step) => step[of] > 0);
    const count = steps.reduce((sum, step) => sum + step[of], 0);
    return count > 0 ? steps.reduce((sum, step) => sum + step[name] * step[of], 0) / count : null;
  };
  return {
    reads: rate("reads"),
    writes: rate("writes"),
    failures: rate("failures"),
    read_p50_us: latency("read_p50_us", "reads"),
    read_p99_us: latency("read_p99_us", "reads"),
    write_p50_us: latency("write_p50_us", "writes"),
    write_p99_us: latency("write_p99_us", "writes"),
  };
}

function mean(numbers) {
  return numbers.reduce((sum, number) => sum + number, 0) / numbers.length;
}
