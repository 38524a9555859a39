// Calls to the node that served this page.

/** The timeout of a call. The node's own timeout is a little shorter, so it can report an error. */
const TIMEOUT_MS = 12_000;

/**
 * Reports the state of the connection with the events `lost` and `found`, and `unauthenticated` if
 * the node requires a login.
 */
export const connection = new EventTarget();
let isLost = false;

/** An error that the node returned. */
export class Refused extends Error {
  constructor(status, { code, message }) {
    super(message);
    this.status = status;
    this.code = code;
  }
}

/** The node does not answer. */
export class Unreachable extends Error {
  constructor() {
    super("The node does not answer.");
  }
}

function setLost(lost) {
  if (lost === isLost) return;
  isLost = lost;
  connection.dispatchEvent(new Event(lost ? "lost" : "found"));
}

/** Returns the response to a request that `first_calls.js` has sent. Each response is used once. */
function firstResponse(url) {
  const response = window.firstResponses.get(url);
  window.firstResponses.delete(url);
  return response;
}

/**
 * Sends a request, and returns the response. The values of `query` are encoded here. Parts of
 * `path` that come from data must already be encoded.
 */
export async function ask(method, path, { query = {}, headers = {}, body, signal } = {}) {
  const given = Object.entries(query).filter(([, value]) => value !== undefined && value !== null && value !== false);
  const parameters = given.map(([name, value]) => `${name}=${value?.encoded ?? encodeURIComponent(value)}`).join("&");
  const url = parameters ? `${path}?${parameters}` : path;
  const timeout = AbortSignal.timeout(TIMEOUT_MS);
  let response = await firstResponse(url);
  try {
    response ??= await fetch(url, {
      method,
      headers: { "Drey-Dashboard": window.sessionKey.get(), ...headers },
      body,
      cache: "no-store",
      signal: signal ? AbortSignal.any([signal, timeout]) : timeout,
    });
  } catch (error) {
    if (signal?.aborted) throw error;
    setLost(true);
    throw new Unreachable();
  }
  const refusal = response.ok ? null : await response.json().catch(() => null);
  // A proxy in front of the node reports a missing node with these codes.
  const isUnavailable = response.status >= 502 && !refusal?.error;
  setLost(isUnavailable);
  if (isUnavailable) throw new Unreachable();
  if (response.ok) return response;
  if (response.status === 401) connection.dispatchEvent(new Event("unauthenticated"));
  throw new Refused(response.status, refusal?.error ?? { message: `HTTP ${response.status}` });
}

export async function get(path, options) {
  return (await ask("GET", path, options)).json();
}

export async function send(method, path, body, options) {
  const json = body === undefined ? undefined : JSON.stringify(body);
  return (await ask(method, path, { ...options, body: json })).json();
}
