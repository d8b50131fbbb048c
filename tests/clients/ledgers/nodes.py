"""A cluster of three broker processes whose peer links can be blocked."""

import json
import os
import signal
import subprocess
import sys
import time
from pathlib import Path

from .book import Broken
from .broker import Broker
from .ports import reserve_ports

NUMBERS = (1, 2, 3)
COMMAND = ("{{binary}} start --data-dir {{data}} --kafka {{kafka}} --mqtt {{mqtt}} --ready-file {{ready}} "
           "--node-id {number} --cluster {cluster} --internal 127.0.0.1:{port} --secret-file {secret} {settings}")


class Nodes:
    """Three brokers and their proxy. `{number}` in a setting stands for the broker's number."""

    def __init__(self, binary, directory, settings=()):
        self.binary, self.directory = binary, Path(directory)
        ports = reserve_ports(6)
        told, listens = ports[:3], ports[3:]
        cluster = ",".join(f"{n}@127.0.0.1:{port}" for n, port in zip(NUMBERS, told))
        settings = " ".join(f"-c {one}" for one in settings)
        secret = self.directory / "cluster.secret"
        secret.write_text(os.urandom(32).hex())
        self.brokers = {}
        for number, port in zip(NUMBERS, listens):
            own = self.directory / f"node-{number}"
            own.mkdir()
            command = COMMAND.format(number=number, cluster=cluster, port=port, secret=secret,
                                     settings=settings.format(number=number))
            self.brokers[number] = Broker(command, binary, own)
        links = [f"{n}={a}:{b}" for n, a, b in zip(NUMBERS, told, listens)]
        self.proxy = subprocess.Popen([sys.executable, Path(__file__).parent / "proxy.py", *links],
                                      stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, bufsize=1)

    # Links

    def link(self, command):
        """Sends a command to the proxy and waits until it has been applied."""
        self.proxy.stdin.write(command + "\n")
        self.proxy.stdin.flush()
        if self.proxy.stdout.readline() != "ok\n":
            raise RuntimeError(f"the proxy ended at {command!r}")

    # Processes

    @property
    def bootstrap(self):
        return ",".join(broker.bootstrap for broker in self.brokers.values())

    def start(self, *numbers):
        """Starts brokers concurrently and waits until each is ready; one broker alone may lack a quorum."""
        for number in numbers:
            self.link(f"up {number}")
            self.brokers[number].spawn()
        for number in numbers:
            self.brokers[number].await_start()

    def kill(self, *numbers):
        """Kills brokers with SIGKILL; returns the moment. The proxy closes their ports first: no
        port may be open whose process is gone."""
        for number in numbers:
            self.link(f"down {number}")
        moment = time.monotonic()
        for number in numbers:
            self.brokers[number].kill()
        return moment

    def stop(self, *numbers):
        """Stops brokers with SIGTERM; each must end with exit code 0."""
        for number in numbers:
            os.kill(self.brokers[number].pid, signal.SIGTERM)
        for number in numbers:
            broker = self.brokers[number]
            if broker.process.wait(timeout=60) != 0:
                raise Broken(f"broker {number} did not stop cleanly: {broker.tail()}")
            self.link(f"down {number}")

    def pause(self, number):
        """Returns once every thread has stopped."""
        os.kill(self.brokers[number].pid, signal.SIGSTOP)
        os.waitid(os.P_PID, self.brokers[number].pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)

    def go_on(self, number):
        os.kill(self.brokers[number].pid, signal.SIGCONT)

    def end(self):
        """Ends every process at the end of a run, whatever its state."""
        for broker in self.brokers.values():
            if broker.pid and broker.alive():
                os.kill(broker.pid, signal.SIGKILL)
                broker.process.wait()
        self.proxy.stdin.close()
        self.proxy.wait()

    # Commands

    def command(self, *arguments, codes=(0,)):
        """Runs `highwater ARGUMENTS -o json` and returns its result."""
        got = subprocess.run([self.binary, *arguments, "-o", "json"], capture_output=True, text=True,
                             timeout=120, check=False)
        if got.returncode not in codes:
            raise Broken(f"`highwater {' '.join(map(str, arguments))}` ended with {got.returncode}: "
                         f"{got.stderr.strip()}")
        return json.loads(got.stdout)

    def await_whole(self, seconds=60):
        """Waits until every replica is in sync."""
        return self.command("cluster", "status", "--wait", str(seconds), "-b", self.bootstrap)

    def tails(self):
        return "; ".join(f"broker {n}: {broker.tail()}" for n, broker in self.brokers.items())
