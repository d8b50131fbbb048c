"""The processes of the suite: Highwater, Apache Kafka, and the JVM with Kafka's clients and tools."""

import json
import os
import shlex
import socket
import subprocess
import sys
import time
from pathlib import Path

import apache_kafka
from driver import Broken, call

HERE = Path(__file__).resolve().parent
JAVA = apache_kafka.java(*apache_kafka.TEST_JVM_FLAGS, "-Dfile.encoding=UTF-8")
TOOLS = {"kafka-topics": "org.apache.kafka.tools.TopicCommand",
         "kafka-get-offsets": "org.apache.kafka.tools.GetOffsetShell",
         "kafka-consumer-groups": "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand"}
# How long anything may take on a loaded machine, in seconds.
TIMEOUT = 300
# The recorded cases have old timestamps, and must stay as they are.
UNCHANGING = ["log.retention.check.interval.ms=86400000", "log.initial.task.delay.ms=86400000", "log.cleaner.enable=false"]
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith(("HIGHWATER_", "KAFKA_"))}


def eventually(what, attempt):
    """The first truthy result of `attempt()`."""
    deadline = time.monotonic() + TIMEOUT
    while not (result := attempt()):
        if time.monotonic() > deadline:
            raise Broken(f"timed out waiting for {what}")
        time.sleep(0.1)
    return result


def run(*command, code=0, **variables):
    """Runs a command that must exit with `code`. Returns its standard output, or for a failure its standard error."""
    done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT, env=ENVIRONMENT | variables)
    if done.returncode != code:
        raise Broken(f"{shlex.join(map(str, command))} exited with {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stderr if code else done.stdout


class Process:
    """A server that logs to a file, and is killed at the end of a `with` block."""

    def __init__(self, log):
        self.log, self.process = log, None

    def launch(self, command, stdout=None):
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=stdout or log, stderr=log,
                                            env=ENVIRONMENT)

    def await_start(self, attempt):
        def checked():
            if self.process.poll() is not None:
                raise Broken(f"the process of {self.log} exited:\n{self.log.read_text(errors='replace')[-3000:]}")
            return attempt()

        return eventually(f"the process of {self.log}", checked)

    def stop(self):
        self.process.terminate()
        self.process.wait(TIMEOUT)

    def kill(self):
        if self.process:
            self.process.kill()
            self.process.wait()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.kill()


class Highwater(Process):
    def __init__(self, binary, data):
        super().__init__(data.with_suffix(".log"))
        self.binary, self.data, self.address = binary, data, None

    def start(self, settings, *flags):
        ready = self.data.with_suffix(".ready")
        ready.unlink(missing_ok=True)
        self.launch([self.binary, "start", "--data-dir", self.data, "--kafka", "127.0.0.1:0", "--ready-file", ready,
                     *flags, *(f"-c{setting}" for setting in settings)])
        self.address = self.await_start(lambda: ready.exists() and json.loads(ready.read_text()))["kafka"]

    def command(self, *arguments):
        return run(self.binary, *arguments, "-b", self.address)


class Driver(Process):
    """Driver.java. `home` is a KAFKA_HOME whose tools run in that JVM, or with `forks` in their own."""

    def __init__(self, directory, forks):
        super().__init__(directory / "driver.log")
        self.launch([*JAVA, HERE / "Driver.java"], stdout=subprocess.PIPE)
        self.port = self.await_start(lambda: int(self.process.stdout.readline() or 0))
        self.home = directory / "kafka-home"
        (self.home / "bin").mkdir(parents=True)
        launcher = JAVA if forks else [sys.executable, "-B", str(HERE / "driver.py"), str(self.port)]
        for name, main in TOOLS.items():
            script = self.home / "bin" / f"{name}.sh"
            script.write_text(f'#!/bin/sh\nexec {shlex.join(launcher)} {main} "$@"\n')
            script.chmod(0o755)

    def __call__(self, command, **fields):
        return call(self.port, command, **fields)

    def tool(self, main, *arguments):
        code, output = self("tool", main=main, arguments=list(map(str, arguments)))
        if code:
            raise Broken(f"{main} exited with {code}:\n{output}")
        return output


class Kafka(Process):
    """A single-node Apache Kafka."""

    def __init__(self, directory, driver):
        super().__init__(directory / "kafka.log")
        settings = apache_kafka.parse_settings(["broker.heartbeat.interval.ms=200", *UNCHANGING])
        self.node = apache_kafka.Node(directory / "kafka", apache_kafka.SMALL_INTERNAL_TOPICS | settings)
        self.node.format(run=driver.tool)
        self.data, self.address = self.node.data, self.node.bootstrap

    def start(self, *settings):
        """Does not wait: see `await_ready`."""
        overrides = [word for setting in settings for word in ("--override", setting)]
        self.launch([*self.node.command(), *overrides])

    def await_ready(self):
        def accepts():
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", int(self.address.split(":")[1]))) == 0

        self.await_start(accepts)
