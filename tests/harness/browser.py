"""Headless Chromium, driven over the DevTools protocol on a pipe."""

import base64
import fcntl
import json
import os
import select
import shutil
import subprocess
import time

from .process import apt_install

# How long a call may take on a loaded machine, in seconds.
TIMEOUT = 120
SHIFT = 8
# Keys that have a default action only if the event carries their code.
KEY_CODES = {"Tab": 9, "Enter": 13, "Escape": 27}


def find():
    """The path of Chromium, or None."""
    names = ("chromium-headless-shell", "chromium", "chromium-browser", "google-chrome")
    return os.environ.get("CHROMIUM") or next(filter(None, map(shutil.which, names)), None)


class Browser:
    """One tab. `problems` collects uncaught errors and policy violations, `requests` all URLs.

    Installs Debian's Chromium and a font if there is none. The variable CHROMIUM names another browser.
    """

    def __init__(self, profile):
        if not find():
            apt_install("chromium-headless-shell", "fonts-liberation")
        (commands, self.writer), (self.reader, responses) = os.pipe(), os.pipe()

        def attach_pipes():
            # Chromium reads descriptor 3 and writes 4. Either may be in use by the other pipe.
            for copy, number in [(fcntl.fcntl(commands, fcntl.F_DUPFD, 10), 3),
                                 (fcntl.fcntl(responses, fcntl.F_DUPFD, 10), 4)]:
                os.dup2(copy, number)

        flags = ["--headless", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage", "--no-first-run",
                 "--disable-background-networking", "--remote-debugging-pipe", f"--user-data-dir={profile}"]
        self.process = subprocess.Popen([find(), *flags], preexec_fn=attach_pipes, close_fds=False,
                                        stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        os.close(commands)
        os.close(responses)
        self.buffer, self.count, self.session = b"", 0, None
        self.problems, self.requests, self.is_loaded = [], [], False
        target = self.call("Target.createTarget", url="about:blank")["targetId"]
        self.session = self.call("Target.attachToTarget", targetId=target, flatten=True)["sessionId"]
        for domain in ("Page", "Runtime", "Log", "Network"):
            self.call(f"{domain}.enable")
        self.resize(1440, 900)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        # Chromium exits when its pipe closes.
        os.close(self.writer)
        try:
            self.process.wait(TIMEOUT)
        finally:
            self.process.kill()

    def receive(self):
        while b"\0" not in self.buffer:
            is_ready = select.select([self.reader], [], [], TIMEOUT)[0]
            chunk = is_ready and os.read(self.reader, 1 << 20)
            if not chunk:
                raise RuntimeError("Chromium exited or does not respond")
            self.buffer += chunk
        text, self.buffer = self.buffer.split(b"\0", 1)
        message = json.loads(text)
        method, params = message.get("method"), message.get("params")
        if method == "Page.loadEventFired":
            self.is_loaded = True
        elif method == "Network.requestWillBeSent":
            self.requests.append(params["request"]["url"])
        elif method in ("Runtime.exceptionThrown", "Log.entryAdded"):
            if params.get("entry", {}).get("level", "error") == "error":
                self.problems.append(params)
        elif method == "Runtime.consoleAPICalled" and params["type"] == "error":
            self.problems.append(params)
        return message

    def call(self, method, **params):
        self.count += 1
        session = {"sessionId": self.session} if self.session else {}
        command = {"id": self.count, "method": method, "params": params, **session}
        os.write(self.writer, json.dumps(command).encode() + b"\0")
        while (message := self.receive()).get("id") != self.count:
            pass
        if "error" in message:
            raise RuntimeError(f"{method}: {message['error']}")
        return message["result"]

    def evaluate(self, expression):
        """The value of `expression` after the next frame."""
        frame = "new Promise(done => requestAnimationFrame(() => setTimeout(done)))"
        result = self.call("Runtime.evaluate", expression=f"{frame}.then(() => ({expression}))",
                           awaitPromise=True, returnByValue=True)
        if "exceptionDetails" in result:
            raise RuntimeError(f"{expression}: {result['exceptionDetails']}")
        return result["result"].get("value")

    def wait(self, expression):
        """The value of `expression` once it is truthy."""
        deadline = time.monotonic() + TIMEOUT
        while not (value := self.evaluate(expression)):
            if time.monotonic() > deadline:
                raise TimeoutError(f"{expression} is still false; the page says:\n{self.evaluate('document.body.innerText')[:2000]}")
            time.sleep(0.05)
        return value

    def open(self, url):
        # By way of another document, so that a URL with a new fragment is loaded again.
        for address in dict.fromkeys(["about:blank", url]):
            self.is_loaded = False
            self.call("Page.navigate", url=address)
            while not self.is_loaded:
                self.receive()

    def resize(self, width, height):
        self.call("Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=1, mobile=False)

    def theme(self, name):
        self.call("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": name}])

    def press(self, key, modifiers=0):
        code = {"windowsVirtualKeyCode": KEY_CODES[key]} if key in KEY_CODES else {}
        text = {"text": "\r"} if key == "Enter" else {}
        self.call("Input.dispatchKeyEvent", type="keyDown", key=key, modifiers=modifiers, **code, **text)

    def type(self, text):
        """Enters `text` in the focused element."""
        self.call("Input.insertText", text=text)

    def mouse(self, kind, x, y, **more):
        self.call("Input.dispatchMouseEvent", type=f"mouse{kind}", x=x, y=y, **more)

    def drag(self, x, y, to_x):
        self.mouse("Pressed", x, y, button="left", buttons=1, clickCount=1)
        self.mouse("Moved", to_x, y, button="left", buttons=1)
        self.mouse("Released", to_x, y, button="left", clickCount=1)

    def centre_of(self, selector):
        box = self.evaluate(f"document.querySelector({json.dumps(selector)}).getBoundingClientRect().toJSON()")
        return box["x"] + box["width"] / 2, box["y"] + box["height"] / 2

    def click(self, selector):
        x, y = self.centre_of(selector)
        self.drag(x, y, x)

    def text(self, selector):
        return self.evaluate(f"document.querySelector({json.dumps(selector)}).textContent")

    def screenshot(self):
        self.evaluate("0")
        return base64.b64decode(self.call("Page.captureScreenshot")["data"])
