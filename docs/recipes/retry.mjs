import { Nodes, request } from "./failover.mjs";

/** Adds writes that are applied at most once. They can run concurrently. */
export class Client extends Nodes {
  /** The sessions without a write in progress, each with the number of its next write. */
  #idle = [];

  async txn(txn, withinMs = 30_000) {
    const body = JSON.stringify(txn);
    const opening = (node) => request(node, "sessions", {}, { method: "POST" });
    const { session, sequence = 1 } = this.#idle.pop() ?? (await this.call(opening, withinMs));
    let attempts = 0;
    const send = (node) => {
      attempts += 1;
      return request(node, "txn", { session, sequence }, { method: "POST", body });
    };
    try {
      const reply = await this.call(send, withinMs);
      this.#idle.push({ session, sequence: sequence + 1 });
      return reply;
    } catch (error) {
      // Only if there was no earlier attempt is it certain that the write was not applied.
      if (error.code === "session_expired" && attempts === 1) return this.txn(txn, withinMs);
      throw error;
    }
  }
}
