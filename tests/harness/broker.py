"""One `highwater start` process."""

import json
import os
import signal
import subprocess
from pathlib import Path

from .ports import reserve_port
from .process import Process

LIMIT_S = 60


class BrokerFailed(AssertionError):
    """A failure that is certainly the broker's, such as a crash. A case that fails in this way is never repeated."""


def cluster_flags(directory: Path, ports: list[int]) -> list[list[object]]:
    """Returns the flags of each node of a cluster whose nodes reach each other at `ports`. Their secret is in `directory`."""
    voters = ",".join(f"{node}@127.0.0.1:{port}" for node, port in enumerate(ports, 1))
    secret = directory / "cluster.secret"
    secret.write_text(os.urandom(32).hex())
    return [["--node-id", node, "--cluster", voters, "--secret-file", secret] for node, _ in enumerate(ports, 1)]


class Broker(Process):
    """`listeners` are names of options such as `kafka`. Each gets an address in `addresses`, which a restart keeps.
    A dictionary also gives the addresses.

    After a start, `ready` has the contents of the ready file.
    """

    def __init__(self, binary, directory, listeners, flags, settings, data=None):
        directory.mkdir(parents=True, exist_ok=True)
        self.data, self.ready_file = data or directory / "data", directory / "ready.json"
        # With `--nodes`, a fixed port would be the first of several consecutive ones, and the others are not reserved.
        self.addresses = listeners if isinstance(listeners, dict) else {
            name: f"127.0.0.1:{0 if '--nodes' in flags else reserve_port()}" for name in listeners}
        self.ready = None
        super().__init__([binary, "start", "--data-dir", self.data, "--ready-file", self.ready_file, *flags,
                          *(f"--{name}={address}" for name, address in self.addresses.items()),
                          *(f"-c{key}={value}" for key, value in settings.items())], directory / "broker.log")

    @property
    def bootstrap(self):
        return self.ready["kafka"]

    def spawn(self):
        self.ready_file.unlink(missing_ok=True)
        super().spawn()

    def await_start(self):
        """Waits until clients can connect."""
        self.wait_for(self.ready_file.exists, "the ready file", LIMIT_S, 0.005)
        self.ready = json.loads(self.ready_file.read_text())
        assert self.ready["pid"] == self.pid, f"the ready file names process {self.ready['pid']}, not {self.pid}"

    def await_exit(self, how):
        """After SIGTERM, the broker must exit with code 0."""
        try:
            code, self.popen = self.popen.wait(LIMIT_S), None
        except subprocess.TimeoutExpired:
            self.fail(f"did not stop within {LIMIT_S} s")
        if how == signal.SIGTERM and code != 0:
            self.fail(f"did not stop cleanly, but with {code}")

    def fail(self, reason):
        raise BrokerFailed(f"the broker of {self.log} {reason}:\n{self.tail()}")
