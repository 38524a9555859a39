import { setTimeout as sleep } from "node:timers/promises";

const ATTEMPT_MS = 2000; // A node that takes longer counts as failed. Raise this for large values.
const TRANSIENT = ["no_leader", "not_ready", "overloaded", "outcome_unknown", "deadline_exceeded"];

/** An error that a node has sent. `code` is drey's name for it. */
export class Refusal extends Error {
  constructor({ code, message }) {
    super(message);
    this.code = code;
  }
}

/** Returns a key or a value as a string. Replies use base64 for text with control characters. */
export const text = (data = "") => (typeof data === "string" ? data : Buffer.from(data.base64, "base64").toString());

/** The nodes of a cluster. All calls go to `current`, until that node fails. */
export class Nodes {
  constructor(urls, bucket = "default") {
    this.all = urls.map((url) => `${url}/v1/buckets/${encodeURIComponent(bucket)}`);
    this.current = this.all[0];
  }

  /** Chooses the node after the one that has failed. Throws an error that another node would repeat. */
  async failOver(node, error) {
    if (error instanceof Refusal && !TRANSIENT.includes(error.code)) throw error;
    this.current = this.all[(this.all.indexOf(node) + 1) % this.all.length];
    await sleep(50 + Math.random() * 100);
  }

  /** Repeats `send` until a node answers, so it must be safe to repeat. */
  async call(send, withinMs = 30_000) {
    const deadline = performance.now() + withinMs;
    for (;;) {
      const node = this.current;
      try {
        return await send(node);
      } catch (error) {
        await this.failOver(node, error);
        if (performance.now() > deadline) throw error;
      }
    }
  }
}

async function open(node, path, query, options, timeoutMs) {
  const signal = AbortSignal.timeout(Math.max(0, Math.ceil(timeoutMs)));
  const response = await fetch(`${node}/${path}?${new URLSearchParams(query)}`, { ...options, signal });
  if (!response.ok) throw new Refusal((await response.json()).error);
  return response;
}

/** Sends one request to one node, and returns the JSON of its reply. */
export async function request(node, path, query, options = {}) {
  return (await open(node, path, query, options, ATTEMPT_MS)).json();
}

/** Watches on one node. Yields all changes of a write together, or none if only the version has risen. */
export async function* watch(node, query, timeoutMs) {
  const response = await open(node, "watch", query, {}, timeoutMs);
  const changes = [];
  let endsWrite = false;
  let unfinished = "";
  for await (const part of response.body.pipeThrough(new TextDecoderStream())) {
    const lines = part.split("\n");
    lines[0] = unfinished + lines[0];
    unfinished = lines.pop();
    for (const line of lines) {
      if (line.startsWith("id: ")) endsWrite = true;
      if (!line.startsWith("data: ")) continue;
      const event = JSON.parse(line.slice("data: ".length));
      if (event.code) throw new Refusal(event);
      if (event.kind) changes.push(event);
      if (endsWrite) yield { version: event.version, changes: changes.splice(0) };
      endsWrite = false;
    }
  }
}
