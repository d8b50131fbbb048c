"""Child processes: servers that log to a file, and commands that run to their end."""

import os
import shlex
import signal
import subprocess

from .checks import eventually

# How long a process may take to start or to stop on a loaded machine.
WAIT_S = 300
# Without the variables that would configure a broker or one of Kafka's tools.
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith(("HIGHWATER_", "KAFKA_"))}


class Process:
    """A program that can be stopped and started again. Its output is appended to `log`.

    `popen` is None unless the program is meant to be running. `Launcher.add` sets `group`, its process group.
    """

    def __init__(self, arguments, log, variables=None):
        self.arguments, self.log, self.variables = arguments, log, variables or {}
        self.popen = self.group = None

    @property
    def pid(self) -> int:
        return self.popen.pid

    def command(self):
        return [str(argument) for argument in self.arguments]

    def spawn(self, *more, stdout=None):
        """Starts the program with `more` arguments, and does not wait for it."""
        with open(self.log, "ab") as log:
            self.popen = subprocess.Popen([*self.command(), *more], bufsize=0, stdin=subprocess.PIPE, stdout=stdout or log,
                                          stderr=log, cwd=self.log.parent, env=ENVIRONMENT | self.variables,
                                          process_group=self.group)

    def wait_for(self, check, what, timeout_s=WAIT_S, pause_s=0.1):
        """Like `eventually`, but fails early if the program exits."""
        return eventually(lambda: self.check() or check(), f"{what} ({self.log})", timeout_s, pause_s)

    def send(self, line):
        """Writes a line to the program's standard input."""
        self.popen.stdin.write(f"{line}\n".encode())

    def send_signal(self, number):
        self.popen.send_signal(number)

    def is_alive(self):
        return bool(self.popen) and self.popen.poll() is None

    def check(self):
        """Fails if the program has exited without being told to."""
        if self.popen and not self.is_alive():
            self.fail(f"exited by itself with {self.popen.returncode}")

    def fail(self, reason):
        raise AssertionError(f"the process of {self.log} {reason}:\n{self.tail()}")

    def stop(self, how=signal.SIGTERM):
        """Sends a signal and waits for the exit. Fails if the program has already exited."""
        self.check()
        self.send_signal(how)
        self.await_exit(how)

    def kill(self):
        self.stop(signal.SIGKILL)

    def await_exit(self, _how):
        self.popen.wait(WAIT_S)
        self.popen = None

    def tail(self):
        return tail(self.log)


def tail(log):
    """Returns the last lines of a log, without Java's stack frames."""
    lines = [line[:300] for line in log.read_text(errors="replace").splitlines() if line[:1] != "\t"]
    return "\n".join(lines[-20:])


def run(*command, input="", code=0, timeout_s=WAIT_S, **variables):
    """Runs a command that must exit with `code`. Returns its standard output, or for a failure its standard error."""
    command = [str(word) for word in command]
    done = subprocess.run(command, input=input, capture_output=True, encoding="utf-8", timeout=timeout_s,
                          env=ENVIRONMENT | variables, check=False)
    assert done.returncode == code, f"{shlex.join(command):.500} exited with {done.returncode}:\n{done.stdout}{done.stderr}"
    return done.stderr if code else done.stdout


def as_root(*command):
    return run(*([] if os.geteuid() == 0 else ["sudo"]), *command, timeout_s=900)


def apt_install(*packages):
    apt = ["env", "DEBIAN_FRONTEND=noninteractive", "apt-get", "-qq"]
    as_root(*apt, "update")
    as_root(*apt, "install", "-y", "--no-install-recommends", *packages)
