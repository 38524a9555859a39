"""Drives the dashboard in Chromium as a person would: by labels, buttons and keys.

Needs Chromium, and Playwright from PyPI.
"""

import os
import re
import shutil

from harness import skip

try:
    from playwright.sync_api import Error, expect, sync_playwright
except ImportError:
    skip("Playwright is not installed: pip install playwright")

# The first one draws only the page. The others also draw a new window for each visitor, without a
# graphics card, on the cores of the nodes.
PROGRAMS = ["chromium-headless-shell", "chromium", "chromium-browser"]
# Disables Chromium's background requests, which fail in a closed network.
QUIET = ["--disable-quic", "--disable-background-networking", "--disable-component-update", "--disable-sync", "--no-first-run"]
PATIENCE_MS = 20_000

# Returns when the browser painted the element with the attribute `elementtiming`.
PAINTED_MS = """() => new Promise(resolve => {
    const observer = new PerformanceObserver(list => resolve(list.getEntries()[0].renderTime));
    observer.observe({ type: "element", buffered: true });
})"""

expect.set_options(timeout=PATIENCE_MS)


def start(cleanup):
    """Starts a browser that ends with the script."""
    program = os.environ.get("CHROMIUM") or next(filter(None, map(shutil.which, PROGRAMS)), None)
    if not program:
        skip("Chromium is not installed")
    playwright = cleanup.enter_context(sync_playwright())
    chromium = playwright.chromium.launch(executable_path=program, args=QUIET)
    cleanup.callback(chromium.close)
    return chromium


class User:
    """A user with a separate browser window. Collects the errors of its console."""

    def __init__(self, browser, address, scheme="http", **options):
        self.home = f"{scheme}://{address}/"
        self.context = browser.new_context(viewport={"width": 1280, "height": 860}, **options)
        self.context.set_default_timeout(PATIENCE_MS)
        self.page = self.context.new_page()
        self.complaints = []
        self.requests = 0
        self.page.on("console", lambda line: line.type in ("error", "warning") and self.complaints.append(line.text))
        self.page.on("pageerror", lambda error: self.complaints.append(str(error)))
        self.page.on("request", self.count)

    def count(self, _request):
        self.requests += 1

    def open(self, route=""):
        self.page.goto(self.home + route)

    def go(self, route):
        """Follows a link within the page."""
        self.page.evaluate("route => { location.hash = route }", route)

    def button(self, name, within=None):
        return (within or self.page).get_by_role("button", name=name, exact=True)

    def press(self, name, within=None):
        self.button(name, within).click()

    def dialog(self):
        return self.page.get_by_role("dialog")

    def fill(self, **values):
        """Fills the fields of the dialog by their names."""
        for name, value in values.items():
            field = self.dialog().locator(f'[name="{name}"]')
            if value is True:
                field.check()
            else:
                field.fill(value)

    def answer(self, button, **values):
        """Fills the dialog, presses its button, and waits until the dialog closes."""
        self.fill(**values)
        self.press(button, self.dialog())
        expect(self.dialog()).to_have_count(0)

    def row(self, name):
        """Returns the table row with this key."""
        return self.page.locator(f'tr[data-key="{name}"]')

    def sees(self, text):
        expect(self.page.locator("main")).to_contain_text(text)

    def says(self, text):
        """Checks the notification after an action."""
        expect(self.page.locator("#notice")).to_contain_text(text)

    def node(self, name, state):
        expect(self.row(name).locator(".state")).to_have_text(state)

    def value(self):
        return self.page.get_by_label("Value", exact=True)

    def first_view_ms(self):
        """Returns the time from the start of the navigation until the first view is painted with its data."""
        # The other order would be slower: Playwright compiles a large script before it looks for
        # elements.
        painted_ms = self.page.evaluate(PAINTED_MS)
        expect(self.page.locator(".summary h1")).to_be_visible()
        return painted_ms

    def files(self):
        """Returns the paths of all files and calls that the page has loaded."""
        return self.page.evaluate("performance.getEntriesByType('resource').map(one => new URL(one.name).pathname)")

    def leave(self):
        self.context.close()


def text(pattern):
    return re.compile(pattern)
