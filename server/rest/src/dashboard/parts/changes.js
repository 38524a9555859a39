// Waits for changes of keys, so that the page shows them at once without asking all the time.

import { ask } from "./api.js";

/** The pause after an error. */
const PAUSE_MS = 2_000;

/** The changes of the keys in a range: `{ prefix }`, or `{ start, end }`. */
export class Changes {
  constructor(bucket, range) {
    this.path = `v1/buckets/${bucket}/watch`;
    const encoded = Object.entries(range).map(([name, key]) => [name, key && { encoded: key }]);
    this.range = Object.fromEntries(encoded);
    this.version = null;
  }

  /**
   * Resolves when a key has changed since the last call, or may have. Also resolves after some time
   * without a change. Reads only the first changes, because a busy bucket has very many.
   */
  async next(signal) {
    const from = this.version === null ? null : this.version + 1;
    const stop = new AbortController();
    signal = AbortSignal.any([signal, stop.signal]);
    try {
      const response = await ask("GET", this.path, { query: { ...this.range, from }, signal });
      await this.readFirst(response.body);
    } catch (error) {
      if (error.name === "TimeoutError") return;
      this.version = null;
      // The node no longer has the changes since that version, or does not answer.
      if (error.code !== "compacted") await new Promise((resolve) => setTimeout(resolve, PAUSE_MS));
    } finally {
      stop.abort();
    }
  }

  async readFirst(body) {
    const reader = body.pipeThrough(new TextDecoderStream()).getReader();
    const isFirst = this.version === null;
    for (let text = ""; ; ) {
      const { value, done } = await reader.read();
      if (done) return;
      text += value;
      // Only the last change of a version has an id.
      const ids = text.match(/^id: \d+$/gm);
      if (ids) this.version = Number(ids.at(-1).slice(4));
      if (ids && (isFirst || /^data: {"kind"/m.test(text))) return;
    }
  }
}
