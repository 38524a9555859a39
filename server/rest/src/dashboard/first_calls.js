// Sends the requests of the first view while the browser still parses the page.
//
// `parts/api.js` uses the responses. If a request failed, it sends it again and reports the error.

window.firstResponses = new Map();

// The key of the session's cookie. Unlike that cookie, the storage belongs to this port alone. A browser that forbids
// the storage keeps the key until the page is loaded again.
window.sessionKey = {
  kept: null,
  get() {
    try {
      return localStorage.getItem("session-key") ?? "none";
    } catch {
      return this.kept ?? "none";
    }
  },
  set(key) {
    try {
      if (key) localStorage.setItem("session-key", key);
      else localStorage.removeItem("session-key");
    } catch {
      this.kept = key;
    }
  },
};

{
  const TIMEOUT_MS = 5_000;
  // Parses the body at once. Otherwise, the browser would first paint the page without data.
  const complete = async (response) => {
    const body = await response.json();
    return { ok: response.ok, status: response.status, json: async () => body };
  };
  const request = (url, parameters = "") => {
    const headers = { "Drey-Dashboard": window.sessionKey.get() };
    const response = fetch(url + parameters, { headers, cache: "no-store", signal: AbortSignal.timeout(TIMEOUT_MS) });
    window.firstResponses.set(url, response.then(complete).catch(() => null));
  };
  request("v1/caller");
  const showsOverview = !document.hidden && /^(#\/?(overview)?)?$/.test(location.hash);
  if (showsOverview) request("v1/overview?since_ms=0", "&if_served=true");
}
