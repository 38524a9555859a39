import { randomBytes } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { request, text, watch } from "./failover.mjs";

/** One turn with the lock on a key. `token` is its fencing token. */
export class Lock {
  token = 0;
  #version = 0; // The version of the holder's last write. 0 stands for an absent key.
  #heldUntil = -Infinity;
  #released = new AbortController();
  #renewer;

  constructor(client, key, ttlMs = 30_000) {
    Object.assign(this, { client, key, ttlMs });
  }

  isHeld() {
    return performance.now() < this.#heldUntil;
  }

  /** Waits in the queue. Returns false if the lock is not free within `waitMs`. */
  async acquire(waitMs = Infinity) {
    const deadline = performance.now() + waitMs;
    const queue = `${this.key}\0waiter/`;
    const { version } = await this.#last({ prefix: queue });
    const place = `${queue}${String(version).padStart(20, "0")}-${randomBytes(8).toString("hex")}`;
    const placeTtlMs = Math.min(Math.max(this.ttlMs, 1000), 10_000);
    const stay = { put: { key: place, value: "", ttl_ms: placeTtlMs } };
    const leave = { delete: { key: place } };
    let refreshAt = -Infinity;
    try {
      for (;;) {
        if (performance.now() >= refreshAt) {
          refreshAt = performance.now() + placeTtlMs / 3;
          // A nearly full bucket refuses places.
          await this.client.txn({ success: [stay] }).catch(() => {});
        }
        const ahead = await this.#last({ start: queue, end: place });
        // No waiter has a place without a short time to live.
        if (ahead.entries.length > 0 && !(ahead.entries[0].ttl_ms <= 20_000)) {
          await this.client.txn({ success: [{ delete: { key: ahead.entries[0].key } }] });
          continue;
        }
        if (ahead.entries.length === 0 && (await this.#write(0, leave))) {
          this.token = this.#version;
          // The renewals end with the release or with an error. Without them, `#heldUntil` passes.
          this.#renewer = this.#renew().catch(() => {});
          return true;
        }
        if (performance.now() >= deadline) return false;
        const awaited = text(ahead.entries[0]?.key ?? this.key);
        await this.#awaitRemoval(awaited, ahead.version, Math.min(refreshAt, deadline));
      }
    } finally {
      // After an error, the place expires by itself.
      if (!this.token) await this.client.txn({ success: [leave] }, placeTtlMs).catch(() => {});
    }
  }

  /** Frees the lock after `acquire` has returned true. Returns false if the key was lost. */
  async release() {
    this.#released.abort();
    await this.#renewer;
    this.#heldUntil = -Infinity;
    return (await this.client.txn(this.#ifVersion(this.#version, { delete: { key: this.key } }))).succeeded;
  }

  async #renew() {
    do {
      await sleep(this.ttlMs / 3, null, { signal: this.#released.signal, ref: false });
    } while (this.isHeld() && (await this.#write(this.#version)));
    this.#heldUntil = -Infinity;
  }

  /** Writes the key if it has this version. Returns whether the lock is then held. */
  async #write(version, ...more) {
    // The time counts from before the request, less 1 % for the drift of clocks.
    const until = performance.now() + this.ttlMs * 0.99;
    const put = { put: { key: this.key, value: "", ttl_ms: this.ttlMs } };
    const reply = await this.client.txn(this.#ifVersion(version, put, ...more), this.ttlMs);
    if (!reply.succeeded) return false;
    this.#version = reply.version;
    if (version === 0 || this.isHeld()) this.#heldUntil = until; // A lost lock stays lost.
    return this.isHeld();
  }

  #ifVersion(version, ...ops) {
    return { compare: [{ key: this.key, condition: { version_is: version } }], success: ops };
  }

  /** Returns the last key of a range, if it has one, and the version of that read. */
  #last(range) {
    return this.client.call((node) => request(node, "keys", { ...range, reverse: true, limit: 1 }));
  }

  /** Returns when the key is removed after `version`, when the watch fails, or at `until`. */
  async #awaitRemoval(key, version, until) {
    const query = { start: key, end: `${key}\0`, from: version + 1 };
    try {
      for await (const { changes } of watch(this.client.current, query, until - performance.now())) {
        if (changes.some((change) => change.kind !== "put")) return;
      }
    } catch {
      await sleep(50); // The next read fails over, or reports a lasting error.
    }
  }
}
