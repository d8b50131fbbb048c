"""A Prometheus server on a loopback port, and promtool."""

import json
import os
import re
import shutil
import subprocess
import time
import urllib.error
import urllib.parse
import urllib.request

from ledgers.book import Broken

LIMIT_S = 45
DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def install():
    """Installs the missing Debian packages. Prometheus's own service is masked first, so it never starts."""
    missing = [name for name in ("prometheus", "kcat") if not shutil.which(name)]
    if not missing:
        return
    root = [] if os.geteuid() == 0 else ["sudo"]
    if "prometheus" in missing and os.path.isdir("/run/systemd/system"):
        run(*root, "systemctl", "mask", "prometheus.service")
    apt = [*root, "env", "DEBIAN_FRONTEND=noninteractive", "apt-get", "-qq"]
    run(*apt, "update", timeout=600)
    run(*apt, "install", "-y", "--no-install-recommends", *missing, timeout=600)
    if "prometheus" in missing:
        # Without systemd, the package may have started its init script.
        subprocess.run([*root, "sh", "-c", "/etc/init.d/prometheus stop"], capture_output=True, check=False)


def run(*command, input="", timeout=60):
    """Runs a command that must succeed, and returns its output."""
    command = [str(word) for word in command]
    done = subprocess.run(command, input=input, capture_output=True, text=True, timeout=timeout, check=False)
    if done.returncode != 0:
        raise Broken(f"`{' '.join(command)}` ended with {done.returncode}: {done.stdout}{done.stderr}")
    return done.stdout


def promtool(*arguments, input=""):
    return run("promtool", *arguments, input=input)


def get(url):
    """Returns the status and the body."""
    try:
        with DIRECT.open(url, timeout=20) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()


def until(what, is_true, describe=lambda: "nothing"):
    deadline = time.monotonic() + LIMIT_S
    while not is_true():
        if time.monotonic() > deadline:
            raise Broken(f"not within {LIMIT_S} s: {what}; found {describe()}")
        time.sleep(0.1)


class Prometheus:
    def __init__(self, directory, port):
        self.directory, self.address, self.process = directory, f"127.0.0.1:{port}", None

    def write(self, name, text):
        (self.directory / name).write_text(text)
        return self.directory / name

    def start(self, scrape_config, rules):
        """Uses the generated files, with only their intervals and `for` durations shortened."""
        self.write("highwater.rules.yml", re.sub(r"for: \w+", "for: 0s", rules))
        promtool("check", "config", self.write("scrape.yml", scrape_config))
        config = self.write("prometheus.yml", "global: {evaluation_interval: 500ms}\n"
                            + re.sub(r"scrape_interval: \w+", "scrape_interval: 1s", scrape_config))
        with open(self.directory / "prometheus.log", "wb") as log:
            self.process = subprocess.Popen(
                ["prometheus", f"--config.file={config}", f"--storage.tsdb.path={self.directory / 'tsdb'}",
                 f"--web.listen-address={self.address}", "--scrape.discovery-reload-interval=100ms"],
                stdout=log, stderr=log)
        until("Prometheus is ready", self.is_ready)

    def is_ready(self):
        if self.process.poll() is not None:
            raise Broken(f"Prometheus ended: {(self.directory / 'prometheus.log').read_text()[-500:]}")
        try:
            return get(f"http://{self.address}/-/ready")[0] == 200
        except OSError:
            return False

    def stop(self):
        if self.process:
            self.process.kill()
            self.process.wait()

    def api(self, path, **parameters):
        status, text = get(f"http://{self.address}/api/v1/{path}?{urllib.parse.urlencode(parameters)}")
        if status != 200:
            raise Broken(f"Prometheus rejected {path} {parameters}: {text}")
        return json.loads(text)["data"]

    def query(self, query):
        return self.api("query", query=query)["result"]

    def firing(self):
        return [alert for alert in self.api("alerts")["alerts"] if alert["state"] == "firing"]
