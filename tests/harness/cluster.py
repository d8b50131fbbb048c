"""The broker processes of one cluster, and the faults that a case can inject into them."""

import json
import os
import signal
import subprocess
import time


class Cluster:
    """`brokers` maps node ids, which start at 1, to processes. Methods that take `*nodes` default to all of them.

    `proxy` is the process of proxy.py, if the links between the brokers pass through it.
    """

    def __init__(self, binary, brokers, faults=False, proxy=None):
        self.binary, self.brokers, self.faults, self.proxy = binary, dict(enumerate(brokers, 1)), faults, proxy
        self.has_started = False

    @property
    def bootstrap(self):
        return ",".join(broker.bootstrap for broker in self.brokers.values())

    def start(self, *nodes):
        """Starts brokers concurrently and waits until each is ready; one broker alone may lack a quorum."""
        if self.has_started:
            self.require_faults()
        self.has_started = True
        for node in nodes or self.brokers:
            self.set_port("up", node)
            self.brokers[node].spawn()
        for node in nodes or self.brokers:
            self.brokers[node].await_start()
        return self

    def stop(self, *nodes):
        """Stops running brokers with SIGTERM; each must exit with code 0."""
        nodes = nodes or [node for node, broker in self.brokers.items() if broker.popen]
        for node in nodes:
            self.brokers[node].check()
            self.brokers[node].send_signal(signal.SIGTERM)
        for node in nodes:
            self.brokers[node].await_exit(signal.SIGTERM)
            self.set_port("down", node)

    # Faults

    def kill(self, *nodes):
        """Kills brokers with SIGKILL and returns the time. The proxy closes their ports first, as the kernel would."""
        self.require_faults()
        for node in nodes or self.brokers:
            self.set_port("down", node)
        moment = time.monotonic()
        for node in nodes or self.brokers:
            self.brokers[node].kill()
        return moment

    def pause(self, node):
        """Returns once every thread has stopped."""
        self.require_faults()
        self.brokers[node].send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, self.brokers[node].popen.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)

    def resume(self, node):
        self.brokers[node].send_signal(signal.SIGCONT)

    def link(self, command):
        """Sends a command to the proxy and waits until it has been applied."""
        self.proxy.send(command)
        assert self.proxy.popen.stdout.readline() == b"ok\n", f"the proxy exited at {command!r}"

    def set_port(self, state, node):
        if self.proxy:
            self.link(f"{state} {node}")

    def require_faults(self):
        assert self.faults, "a case that kills, pauses or restarts a broker must say `faults=True`"

    # Commands

    def command(self, *arguments, codes=(0,)):
        """Runs `highwater ARGUMENTS -o json` and returns its result."""
        got = subprocess.run([self.binary, *arguments, "-o", "json"], capture_output=True, text=True,
                             timeout=300, check=False)
        assert got.returncode in codes, f"highwater {arguments} exited with {got.returncode}: {got.stderr.strip()}"
        return json.loads(got.stdout)

    def await_whole(self, seconds=60):
        """Waits until every replica is in sync."""
        return self.command("cluster", "status", "--wait", str(seconds), "-b", self.bootstrap)
