"""The processes of the suite: Highwater, Apache Kafka, and the JVM with Kafka's clients and tools."""

import shlex
import subprocess
import sys
from pathlib import Path

from harness import apache_kafka
from harness.process import run

from .driver import call

HERE = Path(__file__).resolve().parent
TOOLS = {"kafka-topics": "org.apache.kafka.tools.TopicCommand",
         "kafka-configs": "org.apache.kafka.tools.ConfigCommand",
         "kafka-share-groups": "org.apache.kafka.tools.consumer.group.ShareGroupCommand",
         "kafka-get-offsets": "org.apache.kafka.tools.GetOffsetShell",
         "kafka-consumer-groups": "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand"}
# The recorded cases have old timestamps, and must stay as they are.
UNCHANGING = {"log.retention.check.interval.ms": 86400000, "log.initial.task.delay.ms": 86400000, "log.cleaner.enable": "false"}


def java(*arguments):
    return apache_kafka.java(*apache_kafka.TEST_JVM_FLAGS, "-Dfile.encoding=UTF-8", *arguments)


class Highwater:
    """Running brokers on the data directory `data`, which stop at the end of a `with` block."""

    def __init__(self, launcher, data, settings, count=1):
        self.cluster = launcher.cluster(count, settings, one_process=True, data=data).start()
        self.address = self.cluster.bootstrap

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.cluster.stop()

    def command(self, *arguments):
        return run(self.cluster.binary, *arguments, "-b", self.address)


class Driver:
    """Driver.java. `home` is a KAFKA_HOME whose tools run in that JVM, or with `forks` in their own."""

    def __init__(self, launcher, forks):
        process = launcher.spawn("driver", *java(HERE / "Driver.java"), stdout=subprocess.PIPE)
        self.port = process.wait_for(lambda: int(process.popen.stdout.readline() or 0), "the driver's port")
        self.home = launcher.directory / "kafka-home"
        (self.home / "bin").mkdir(parents=True)
        command = java() if forks else [sys.executable, "-B", str(HERE / "driver.py"), str(self.port)]
        for name, main in TOOLS.items():
            script = self.home / "bin" / f"{name}.sh"
            script.write_text(f'#!/bin/sh\nexec {shlex.join(command)} {main} "$@"\n')
            script.chmod(0o755)

    def __call__(self, command, **fields):
        return call(self.port, command, **fields)

    def tool(self, main, *arguments):
        code, output = self("tool", main=main, arguments=list(map(str, arguments)))
        assert not code, f"{main} exited with {code}:\n{output}"
        return output
