import { setTimeout as sleep } from "node:timers/promises";
import { request, text, watch } from "./failover.mjs";

const STREAM_MS = 30_000; // Each watch ends after this time, so a silent node cannot hold the copy back for longer.

/** Reads all pages. The copy mixes the states from the version `first` to the version `last`. */
async function list(nodes, prefix) {
  const copy = new Map();
  let first;
  let page;
  do {
    const query = page ? { prefix, next: page.next } : { prefix };
    page = await nodes.call((node) => request(node, "keys", query), Infinity);
    first ??= page.version;
    for (const entry of page.entries) copy.set(text(entry.key), text(entry.value));
  } while (page.next);
  return { copy, first, last: page.version };
}

/** Yields a version and the keys at that version: first after a listing, then as they change. */
export async function* mirror(nodes, prefix) {
  for (;;) {
    const { copy, first, last } = await list(nodes, prefix);
    let version = first;
    for (;;) {
      const node = nodes.current;
      // A watch that does not follow ends with the node's version, even if the last writes were to other keys.
      const query = { prefix, from: version + 1, follow: version >= last };
      try {
        for await (const write of watch(node, query, STREAM_MS)) {
          for (const { kind, key, value } of write.changes) {
            if (kind === "put") copy.set(text(key), text(value));
            else if (kind === "delete" || kind === "expire") copy.delete(text(key));
            else copy.clear(); // The bucket was emptied or dropped.
          }
          version = Math.max(version, write.version);
          if (version >= last) yield { version, copy };
        }
        await sleep(50);
      } catch (error) {
        if (error.code === "compacted") break;
        await nodes.failOver(node, error);
      }
    }
  }
}
