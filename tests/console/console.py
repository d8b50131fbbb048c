"""A browser tab that shows the console."""

import json
import time
from urllib.parse import urlencode

from harness.browser import TIMEOUT, Browser

IS_LOADED = "!!document.querySelector('main') && !document.querySelector('.skeleton')"
# On a loaded machine a request may time out, and a search of records is repeated only on request.
RETRY_FAILED_SEARCH = """document.querySelector('#tail[aria-pressed=false]')
    && document.querySelector('.tab > .notice, .failed') && document.querySelector('#reload').click()"""
# Chromium logs each response with an error status. The tests check what the page makes of these.
EXPECTED_STATUSES = (401, 403, 404, 503)
REJECTED_CHANGE_STATUSES = (400, 409)


def address(path, /, **params):
    """The fragment of a page's URL."""
    return f"#{path}?{urlencode(params, doseq=True)}" if params else f"#{path}"


def element(selector):
    return f"document.querySelector({json.dumps(selector)})"


class Console(Browser):
    def __init__(self, profile, screenshots):
        super().__init__(profile)
        self.screenshots, self.base = screenshots, None

    def connect(self, base):
        """Opens the console that is served at the URL `base`."""
        self.open("about:blank")
        self.base = base
        self.requests.clear()
        self.problems.clear()
        self.load(address("/"))

    def load(self, fragment):
        """Opens a page in a new document."""
        self.open(self.base + fragment)
        self.wait(IS_LOADED)

    def reload(self):
        self.load(self.evaluate("location.hash"))

    def go(self, path, /, **params):
        """Follows a link to a page."""
        self.evaluate(f"location.hash = {json.dumps(address(path, **params))}")
        self.wait(IS_LOADED)

    def until(self, expression, accept):
        """The value of `expression` once `accept` returns true for it."""
        deadline = time.monotonic() + TIMEOUT
        while not accept(value := self.evaluate(expression)):
            assert time.monotonic() < deadline, f"{self.evaluate('location.hash')}: {expression} is {value!r:.3000}"
            self.evaluate(RETRY_FAILED_SEARCH)
            time.sleep(0.05)
        return value

    def sees(self, *texts, within="main"):
        """Waits until an element's text contains all of `texts`, and returns it."""
        return self.until(f"{element(within)}?.textContent ?? ''", lambda text: all(part in text for part in texts))

    def rows(self, accept, within="main"):
        """Waits until `accept` returns true for the cells of the tables' rows, and returns them."""
        rows = f"[...document.querySelectorAll({json.dumps(f'{within} tbody tr')})]"
        return self.until(f"{rows}.map(row => [...row.querySelectorAll('td')].map(cell => cell.textContent))", accept)

    def count_of(self, selector):
        return self.evaluate(f"document.querySelectorAll({json.dumps(selector)}).length")

    def activate(self, selector):
        """Focuses an element and presses Enter. Unlike a click, this cannot miss when a refresh moves it."""
        self.focus(selector)
        self.press("Enter")

    def focus(self, selector):
        self.wait(f"({element(selector)}?.focus(), document.activeElement === {element(selector)})")

    def fill(self, name, text):
        self.focus(f"[name={name}]")
        self.evaluate("document.activeElement.select()")
        self.type(text)

    def choose(self, name, value):
        """Sets a drop-down list or a date field."""
        self.focus(f"[name={name}]")
        self.evaluate(f"""(document.activeElement.value = {json.dumps(value)},
            ['input', 'change'].forEach(type => document.activeElement.dispatchEvent(new Event(type))))""")

    def switch(self, name):
        self.wait(f"!!{element(f'[name={name}]')}")
        self.evaluate(f"{element(f'[name={name}]')}.click()")

    def enter(self, button=None, **fields):
        """Opens a dialog with `button`, if that is given, and sets its fields."""
        if button:
            self.activate(button)
        for name, value in fields.items():
            self.choose(name, str(value))

    def submit(self, shows=None):
        """Submits the dialog, which must stay open with the text `shows`, or else close."""
        self.activate("dialog [type=submit]")
        text = self.until(f"{element('dialog')}?.textContent ?? ''", lambda text: "Working…" not in text)
        assert shows in text if shows else not text, text

    def save(self, name):
        """Saves screenshots in both themes, if they were asked for."""
        if not self.screenshots:
            return
        self.screenshots.mkdir(parents=True, exist_ok=True)
        for theme in ("dark", "light"):
            self.theme(theme)
            (self.screenshots / f"{name}-{theme}.png").write_bytes(self.screenshot())

    def check_clean(self):
        """Fails on an exception, a console error, a policy violation or a request to another origin."""
        text = self.evaluate("document.body.textContent")
        assert not any(word in text for word in ("undefined", "NaN", "[object ")), text

        def is_expected(entry):
            is_api_response = entry.get("source") == "network" and entry.get("url", "").startswith((f"{self.base}api/", f"{self.base}registry/"))
            statuses = EXPECTED_STATUSES + (REJECTED_CHANGE_STATUSES if "/api/admin/" in entry.get("url", "") else ())
            return is_api_response and any(f"status of {status}" in entry["text"] for status in statuses)

        problems = [problem for problem in self.problems if not is_expected(problem.get("entry", {}))]
        assert not problems, problems
        # The icons of Chromium's own form controls are data URLs.
        foreign = [url for url in self.requests if not url.startswith((self.base, "data:image/"))]
        assert not foreign, foreign
