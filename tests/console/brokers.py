"""The brokers under test, and the `highwater` commands that use them."""

import json
import os
import re
import subprocess
import time
import urllib.error
import urllib.request

# How long anything may take on a loaded machine, in seconds.
TIMEOUT = 120
LISTENERS = ["--mqtt", "127.0.0.1:0", "--http", "127.0.0.1:0"]


def eventually(what, attempt):
    """The first truthy result of `attempt()`."""
    deadline = time.monotonic() + TIMEOUT
    while not (result := attempt()):
        if time.monotonic() > deadline:
            raise TimeoutError(f"waited for {what}")
        time.sleep(0.1)
    return result


class Brokers:
    """One `highwater start` process."""

    @classmethod
    def cluster(cls, binary, directory):
        """Three brokers without a login. A busy machine must not get one of them fenced."""
        flags = ["--nodes", "3", "--kafka", "127.0.0.1:0", "-c", "broker.session.timeout.ms=5000"]
        return cls(binary, directory, flags, [])

    @classmethod
    def with_login(cls, binary, directory):
        """One broker with logins and ACLs. Commands run as `admin`."""
        secure = directory / "secure"
        directory.mkdir()
        subprocess.run([binary, "secure", "init", secure], check=True, stdout=subprocess.DEVNULL)
        users = re.search(r'"sasl.initial.users" = "(.*)"', (secure / "broker.toml").read_text())[1]
        flags = [
            "--kafka",
            "SASL_PLAINTEXT://127.0.0.1:0",
            "-c",
            "authorizer.enable=true",
            "-c",
            "super.users=User:admin",
            "-c",
            f"sasl.initial.users={users}",
        ]
        return cls(binary, directory, flags, ["--user", "admin", "--password-file", secure / "admin.password"])

    @classmethod
    def read_only(cls, binary, directory):
        """One broker whose console cannot publish."""
        return cls(binary, directory, ["--kafka", "127.0.0.1:0", "-c", "console.mode=read"], [])

    def __init__(self, binary, directory, flags, login):
        directory.mkdir(exist_ok=True)
        self.binary, self.directory, self.login, self.clients = binary, directory, login, []
        self.environment = {name: value for name, value in os.environ.items() if not name.startswith("HIGHWATER_")}
        command = [binary, "start", "--data-dir", directory / "data", "--ready-file", directory / "ready.json"]
        with open(directory / "log", "wb") as log:
            self.process = subprocess.Popen(
                [*command, *LISTENERS, *flags], env=self.environment, stdin=subprocess.PIPE, stdout=log, stderr=log
            )

    def __enter__(self):
        try:
            self.ready = eventually("the ready file", self.read_ready_file)
        except BaseException:
            self.__exit__()
            raise
        self.environment |= {"HIGHWATER_BOOTSTRAP": self.ready["kafka"], "HIGHWATER_MQTT": self.ready["mqtt"]}
        return self

    def __exit__(self, *_):
        for process in [*self.clients, self.process]:
            process.kill()
            process.wait()

    def read_ready_file(self):
        assert self.process.poll() is None, f"the broker exited:\n{self.log_tail()}"
        path = self.directory / "ready.json"
        return path.exists() and json.loads(path.read_text())

    def log_tail(self):
        return "\n".join((self.directory / "log").read_text(errors="replace").splitlines()[-20:])

    def url(self, broker):
        return f"http://{self.ready.get('http_brokers', [self.ready['http']])[broker - 1]}/"

    def kill_or_restart(self, broker):
        self.process.stdin.write(f"{broker}\n".encode())
        self.process.stdin.flush()

    def run(self, *arguments, text=""):
        """The output of a command that must succeed, with `text` as its input."""
        result = subprocess.run(
            [self.binary, *map(str, arguments), *self.login],
            input=text,
            env=self.environment,
            capture_output=True,
            encoding="utf-8",
            timeout=2 * TIMEOUT,
        )
        assert result.returncode == 0, f"{arguments[:4]}: {result.stderr}"
        return result.stdout

    def spawn(self, *arguments):
        """Starts a command that runs until the brokers stop."""
        self.clients.append(
            subprocess.Popen(
                [self.binary, *arguments, *self.login],
                env=self.environment,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
            )
        )

    def produce(self, topic, records, partition=0):
        """Writes records in the format of `consume -o jsonl`."""
        self.run(
            "produce", topic, "-i", "jsonl", "-p", partition, text="".join(f"{json.dumps(one)}\n" for one in records)
        )

    def consume(self, topic):
        lines = self.run("consume", topic, "--offset", "start", "-e", "-o", "jsonl").split("\n")
        return [json.loads(line) for line in lines if line]

    def api(self, path, body=None, headers=None):
        """The status and the JSON body of a response of broker 1."""
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(
            f"{self.url(1)}api/{path}", data, {"Content-Type": "application/json", **(headers or {})}
        )
        try:
            response = urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=TIMEOUT)
        except urllib.error.HTTPError as error:
            response = error
        with response:
            return response.status, json.load(response)
