"""A machine or container: a writable copy of the fresh system, with a network namespace."""

import itertools
import json
import os
import subprocess
import tempfile
import time
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[2]
PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
# Set by ci/arm64.
IS_EMULATED = "QEMU_CPU" in os.environ
# Only a failing test waits this long.
TIMEOUT_S = 600 if IS_EMULATED else 120


def run(*command, input="", code=0, **options):
    """Returns the command's standard output. `code` is the expected exit code; None accepts any."""
    done = subprocess.run(command, input=input, capture_output=True, text=True, timeout=TIMEOUT_S, **options)
    assert code in (None, done.returncode), f"{command}: exit code {done.returncode}\n{done.stdout}{done.stderr}"
    return done.stdout


def equal(actual, expected):
    assert actual == expected, f"expected {expected!r}, got {actual!r}"


def until(what, condition):
    deadline = time.monotonic() + TIMEOUT_S
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.1)


class Network:
    """A network namespace. `enter` is the prefix of a command that runs in it."""

    def __init__(self):
        self.holder = subprocess.Popen(["unshare", "--net", "sh", "-c", "ip link set lo up && echo && exec cat"],
                                       stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert self.holder.stdout.readline(), "cannot create a network namespace"
        self.enter = ["nsenter", f"--net=/proc/{self.holder.pid}/ns/net"]

    def run(self, *command, **options):
        """Runs a program of the host in this network."""
        return run(*self.enter, *command, **options)

    def get(self, url):
        return self.run("curl", "--silent", "--show-error", "--fail-with-body", "--noproxy", "*", url)

    def check_protocols(self, payload, history=(), kafka=9092, mqtt=1883, http=9640):
        """Publishes with MQTT, and reads it after `history` with Kafka."""
        self.run("mosquitto_pub", "-h", "127.0.0.1", "-p", str(mqtt), "-q", "1", "-t", "a/b", "-m", payload)
        records = self.run("kcat", "-b", f"127.0.0.1:{kafka}", "-C", "-t", "mqtt.messages", "-e")
        equal(records.split(), [*history, payload])
        equal(json.loads(self.get(f"http://127.0.0.1:{http}/ready"))["status"], "ok")


class Bridge:
    """Joins network namespaces to that of this process, which has the address 10.9.0.1."""

    def __init__(self):
        run("sh", "-ec", "ip link set lo up; ip link add name bridge0 address 02:00:00:00:00:01 up type bridge;"
                         "ip address add 10.9.0.1/24 dev bridge0")
        self.numbers = itertools.count(2)

    def attach(self, network):
        """Returns the new address of `network`."""
        number = next(self.numbers)
        run("ip", "link", "add", "name", f"veth{number}", "up", "master", "bridge0", "type", "veth",
            "peer", "name", "eth0", "netns", str(network.holder.pid))
        network.run("sh", "-ec", f"ip address add 10.9.0.{number}/24 dev eth0; ip link set eth0 up")
        return f"10.9.0.{number}"


def set_hosts(work, lines):
    """Replaces /etc/hosts in the mount namespace of the tests."""
    (work / "hosts").write_text("127.0.0.1 localhost\n" + lines)
    run("mount", "--bind", work / "hosts", "/etc/hosts")


class Machine:
    """An overlay of `layers`, the topmost first. `layers` of the result include its own changes."""

    def __init__(self, work, layers):
        self.directory = Path(tempfile.mkdtemp(dir=work))
        self.root, upper, scratch = (self.directory / name for name in ("root", "upper", "scratch"))
        for directory in self.root, upper, scratch:
            directory.mkdir()
        options = f"lowerdir={':'.join(map(str, layers))},upperdir={upper},workdir={scratch}"
        run("mount", "-t", "overlay", "overlay", "-o", options, self.root)
        self.layers = [upper, *layers]
        for path in "/proc", "/dev", "/sys":
            self.mount(path, path)
        self.network = Network()

    def path(self, path):
        return self.root / path.lstrip("/")

    def mount(self, source, path, options="rw"):
        self.path(path).mkdir(parents=True, exist_ok=True)
        run("mount", "--bind", "-o", options, source, self.path(path))

    def make_read_only(self):
        """Leaves only the mounts below the root writable."""
        run("mount", "-o", "remount,bind,ro", self.root)

    def command(self, arguments, user="0:0", environment={}):
        variables = [f"{name}={value}" for name, value in {"PATH": PATH, **environment}.items()]
        return [*self.network.enter, "chroot", f"--userspec={user}", self.root, "env", "-i", *variables, *arguments]

    def shell(self, script, user="0:0", environment={}, **options):
        return run(*self.command(["sh", "-ec", script], user, environment), **options)


class Process:
    """A server in the background."""

    def __init__(self, command):
        self.log = tempfile.TemporaryFile("a+")
        self.child = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=self.log, stderr=self.log)

    def output(self):
        return os.pread(self.log.fileno(), 1 << 20, 0).decode(errors="replace")

    def until(self, what, condition):
        def check():
            assert self.child.poll() is None, f"the process exited before {what}:\n{self.output()}"
            return condition()

        until(what, check)

    def stop(self, pid=None):
        """Sends SIGTERM, to `pid` if the broker is a child of this process."""
        os.kill(pid or self.child.pid, 15)
        assert self.child.wait(TIMEOUT_S) == 0, self.output()
