"""The brokers under test, and the `highwater` commands that use them."""

import json
import re
import subprocess
import urllib.error
import urllib.request

from harness.browser import TIMEOUT
from harness.process import run

LISTENERS = ("kafka", "mqtt", "http")


class Brokers:
    """One `highwater start` process."""

    @classmethod
    def of_three(cls, launcher):
        """Three brokers without a login. A killed one must be fenced soon, but not one on a busy machine."""
        return cls(launcher, launcher.cluster(3, {"broker.session.timeout.ms": 5000}, one_process=True, listeners=LISTENERS))

    @classmethod
    def single(cls, launcher, settings=None):
        """One broker without a login."""
        return cls(launcher, launcher.cluster(1, settings, listeners=LISTENERS))

    @classmethod
    def three_with_login(cls, launcher):
        return cls.with_login(launcher, 3)

    @classmethod
    def with_login_without_replays(cls, launcher):
        return cls.with_login(launcher, more={"mqtt.replay.enable": "false"})

    @classmethod
    def with_login(cls, launcher, count=1, more=None):
        """Brokers with logins and ACLs. Commands run as `admin`."""
        secure = launcher.directory / "secure"
        run(launcher.binary, "secure", "init", secure)
        users = re.search(r'"sasl.initial.users" = "(.*)"', (secure / "broker.toml").read_text())[1]
        settings = {"authorizer.enable": "true", "super.users": "User:admin", "sasl.initial.users": users, "audit.topic.enable": str(count > 1).lower()}
        cluster = launcher.cluster(count, settings | (more or {}), one_process=True, listeners=LISTENERS[1:], flags=["--kafka", "SASL_PLAINTEXT://127.0.0.1:0"])
        return cls(launcher, cluster, ["--user", "admin", "--password-file", secure / "admin.password"])

    @classmethod
    def read_only(cls, launcher):
        """One broker whose console cannot publish."""
        return cls(launcher, launcher.cluster(1, {"console.mode": "read"}, listeners=LISTENERS))

    def __init__(self, launcher, cluster, login=()):
        self.launcher, self.directory, self.login = launcher, launcher.directory, login
        self.process = cluster.start().brokers[1]
        self.ready = self.process.ready
        self.variables = {"HIGHWATER_BOOTSTRAP": self.ready["kafka"], "HIGHWATER_MQTT": self.ready["mqtt"]}

    def url(self, broker):
        return f"http://{self.ready.get('http_brokers', [self.ready['http']])[broker - 1]}/"

    def kill_or_restart(self, broker):
        self.process.send(broker)

    def run(self, *arguments, text=""):
        """The output of a command that must succeed, with `text` as its input."""
        return run(self.launcher.binary, *arguments, *self.login, input=text, **self.variables)

    def spawn(self, *arguments):
        """Starts a command that runs until the brokers stop."""
        self.launcher.spawn(arguments[0], self.launcher.binary, *arguments, *self.login, stdout=subprocess.DEVNULL, **self.variables)

    def produce(self, topic, records, partition=0):
        """Writes records in the format of `consume -o jsonl`."""
        self.run(
            "produce", topic, "-i", "jsonl", "-p", partition, text="".join(f"{json.dumps(one)}\n" for one in records)
        )

    def consume(self, topic):
        lines = self.run("consume", topic, "--offset", "start", "-e", "-o", "jsonl").split("\n")
        return [json.loads(line) for line in lines if line]

    def api(self, path, body=None, headers=None, broker=1):
        """The status and the JSON body of a response."""
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(
            f"{self.url(broker)}api/{path}", data, {"Content-Type": "application/json", **(headers or {})}
        )
        try:
            response = urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=TIMEOUT)
        except urllib.error.HTTPError as error:
            response = error
        with response:
            return response.status, json.load(response)
