"""A Prometheus server on a loopback port, and promtool."""

import json
import os
import re
import shutil
import urllib.error
import urllib.parse
import urllib.request

from harness.checks import eventually
from harness.ports import reserve_port
from harness.process import apt_install, as_root, run

LIMIT_S = 45
DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def install():
    """Installs the missing Debian packages. Prometheus's own service is masked first, so it never starts."""
    missing = [name for name in ("prometheus", "kcat") if not shutil.which(name)]
    if not missing:
        return
    if "prometheus" in missing and os.path.isdir("/run/systemd/system"):
        as_root("systemctl", "mask", "prometheus.service")
    apt_install(*missing)
    if "prometheus" in missing:
        # Without systemd, the package may have started its init script.
        as_root("sh", "-c", "/etc/init.d/prometheus stop || true")


def promtool(*arguments, input=""):
    return run("promtool", *arguments, input=input)


def get(url):
    """Returns the status and the body."""
    try:
        with DIRECT.open(url, timeout=20) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()


def until(what, is_true, describe=lambda: "nothing", limit_s=LIMIT_S):
    try:
        eventually(is_true, what, limit_s)
    except AssertionError as error:
        raise AssertionError(f"{error}; found {describe()}") from None


class Prometheus:
    def __init__(self, launcher):
        self.launcher, self.directory, self.address = launcher, launcher.directory, f"127.0.0.1:{reserve_port()}"

    def write(self, name, text):
        (self.directory / name).write_text(text)
        return self.directory / name

    def start(self, scrape_config, rules):
        """Uses the generated files, with only their intervals and `for` durations shortened."""
        self.write("highwater.rules.yml", re.sub(r"for: \w+", "for: 0s", rules))
        promtool("check", "config", self.write("scrape.yml", scrape_config))
        config = self.write("prometheus.yml", "global: {evaluation_interval: 500ms}\n"
                            + re.sub(r"scrape_interval: \w+", "scrape_interval: 1s", scrape_config))
        process = self.launcher.spawn("prometheus", "prometheus", f"--config.file={config}", f"--web.listen-address={self.address}",
                                      f"--storage.tsdb.path={self.directory / 'tsdb'}", "--scrape.discovery-reload-interval=100ms")
        process.wait_for(self.is_ready, "Prometheus is ready", LIMIT_S)

    def is_ready(self):
        try:
            return get(f"http://{self.address}/-/ready")[0] == 200
        except OSError:
            return False

    def api(self, path, **parameters):
        status, text = get(f"http://{self.address}/api/v1/{path}?{urllib.parse.urlencode(parameters)}")
        assert status == 200, f"Prometheus rejected {path} {parameters}: {text}"
        return json.loads(text)["data"]

    def query(self, query):
        return self.api("query", query=query)["result"]

    def firing(self):
        return [alert for alert in self.api("alerts")["alerts"] if alert["state"] == "firing"]
