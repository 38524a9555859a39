// Repeats work while the page is visible.

/**
 * Runs `work` repeatedly, with a pause after each run, until the signal aborts. It stops while the
 * page is hidden, and continues immediately when the page is shown again. `work` must handle its
 * own errors.
 */
export async function repeat(signal, pause_ms, work) {
  while (!signal.aborted) {
    if (document.hidden) await until(signal, (done) => listen(document, "visibilitychange", done));
    if (signal.aborted) return;
    try {
      await work();
    } catch (error) {
      if (!signal.aborted) throw error;
    }
    await until(signal, (done) => {
      const timer = setTimeout(done, pause_ms);
      return () => clearTimeout(timer);
    });
  }
}

function listen(target, event, act) {
  target.addEventListener(event, act);
  return () => target.removeEventListener(event, act);
}

/** Waits until `begin` calls its argument, or the signal aborts. */
function until(signal, begin) {
  return new Promise((resolve) => {
    const done = () => {
      stop();
      signal.removeEventListener("abort", done);
      resolve();
    };
    const stop = begin(done);
    signal.addEventListener("abort", done);
  });
}
