// Applies the theme that the user has chosen in this browser, or that of the system.
//
// This is a classic script, since it must run before the first paint.

const theme = {
  chosen() {
    try {
      return localStorage.getItem("theme");
    } catch {
      return null;
    }
  },

  isDark() {
    return (this.chosen() ?? (matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light")) === "dark";
  },

  /** Switches the theme. If the new one is that of the system, the choice is removed. */
  change() {
    const next = this.isDark() ? "light" : "dark";
    const system = matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light";
    try {
      if (next === system) localStorage.removeItem("theme");
      else localStorage.setItem("theme", next);
    } catch {
      // Some browsers forbid storage in private windows.
    }
    if (next === system) delete document.documentElement.dataset.theme;
    else document.documentElement.dataset.theme = next;
  },
};

if (theme.chosen()) document.documentElement.dataset.theme = theme.chosen();
window.theme = theme;
