"""The brokers and application processes of one case, and the case registry."""

import dataclasses
import shutil
import signal
import socket
import subprocess
import tempfile
from pathlib import Path

import confluent_kafka as ck
import confluent_kafka.admin as cka

import apache_kafka
from ledgers.broker import HIGHWATER, Broker
from ledgers.nodes import Nodes

from .. import confluent
from ..external import APACHE_KAFKA, JAVA
from ..model import Case, eventually

CASES = []
# The longest wait for one event, and for a whole case.
WAIT_S, TIMEOUT_S = 240, 900
# For the applications that run on a JVM; the log of a failed case shows their warnings.
JVM = [*JAVA, "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-Dorg.slf4j.simpleLogger.showDateTime=true"]
_until_exit = []


def until_exit(client):
    """Returns `client`, and keeps it until the process of the case exits, which runs no destructors.

    Destroying a librdkafka client can deadlock once a broker was killed (librdkafka issues 4131 and 5476).
    """
    _until_exit.append(client)
    return client


class Process:
    """An application that can be stopped and started again; its output is appended to `log`."""

    def __init__(self, command, log):
        self.command, self.log, self.process = [str(part) for part in command], log, None

    def start(self):
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(self.command, stdout=log, stderr=log, stdin=subprocess.PIPE,
                                            cwd=self.log.parent)

    def send(self, line):
        """Writes a line to the application's standard input."""
        self.process.stdin.write(f"{line}\n".encode())
        self.process.stdin.flush()

    def stop(self, how=signal.SIGTERM):
        if self.process:
            self.process.send_signal(how)
            self.process.wait(WAIT_S)
            self.process = None

    def kill(self):
        self.stop(signal.SIGKILL)

    def check(self):
        """Fails if the process has exited without being told to."""
        if self.process and self.process.poll() is not None:
            raise AssertionError(f"{self.log.stem} exited with {self.process.returncode}")


class Deployment:
    """One broker or three broker processes, and the applications that use them.

    Apart from `settings`, all settings are defaults, except that three brokers create topics with three replicas.
    """

    def __init__(self, binary, count, settings):
        self.binary, self.count, self.settings = binary, count, settings
        self.directory = Path(tempfile.mkdtemp(prefix="highwater-apps-"))
        self.processes, self.cluster, self.broker, self.bootstrap = [], None, None, None

    # Brokers

    def start(self):
        settings = [f"{key}={value}" for key, value in self.settings.items()]
        if self.binary == APACHE_KAFKA:
            self.broker, self.bootstrap = self.apache_kafka("broker")
        elif self.count == 1:
            self.broker = Broker(" -c ".join([HIGHWATER, *settings]), self.binary, self.directory)
            self.broker.start()
            self.bootstrap = self.broker.bootstrap
        else:
            self.cluster = Nodes(self.binary, self.directory, ["default.replication.factor=3", *settings])
            self.cluster.start(*self.cluster.brokers)
            self.cluster.await_whole(WAIT_S)
            self.bootstrap = self.cluster.bootstrap
        self.client = until_exit(confluent.Client(self.bootstrap))

    def crash_broker(self, number, meanwhile):
        """Kills a broker with SIGKILL and restarts it. If other brokers are left, calls `meanwhile()` in between."""
        if self.cluster:
            self.cluster.kill(number)
            meanwhile()
            self.cluster.start(number)
            self.cluster.await_whole(WAIT_S)
        else:
            self.broker.kill()
            self.broker.start()

    def apache_kafka(self, name):
        """Starts a single-node Apache Kafka; returns its process and its address."""
        node = apache_kafka.Node(self.directory / name, apache_kafka.SMALL_INTERNAL_TOPICS | self.settings)
        process = self.run(name, *node.command())
        self.wait(lambda: accepts(node.bootstrap), f"{name} listens")
        return process, node.bootstrap

    def stop(self):
        """Kills the applications and stops the brokers, each of which must exit with code 0."""
        for process in self.processes:
            process.check()
            process.kill()
        if self.cluster:
            self.cluster.stop(*self.cluster.brokers)
        elif self.binary != APACHE_KAFKA:
            self.broker.stop()
            assert self.broker.process.wait() == 0, f"the broker exited with {self.broker.process.returncode}"

    def end(self):
        """Ends every process, whatever its state."""
        for process in self.processes:
            process.kill()
        if self.cluster:
            self.cluster.end()
        elif isinstance(self.broker, Broker):
            self.broker.stop()

    # Applications

    def run(self, name, *command):
        """Starts an application, which must not exit by itself."""
        self.processes.append(Process(command, self.directory / f"{name}.log"))
        self.processes[-1].start()
        return self.processes[-1]

    def properties(self, name, settings):
        """Writes a Java properties file and returns its path."""
        file = self.directory / f"{name}.properties"
        file.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
        return file

    def wait(self, check, what):
        """Waits until `check()` returns something true and returns that; fails early if an application exits."""

        def guarded():
            for process in self.processes:
                process.check()
            return check()

        return eventually(guarded, what, WAIT_S, pause_s=0.2)

    # Topics

    def create_topics(self, partitions, *names):
        created = self.client.admin().create_topics([cka.NewTopic(name, partitions) for name in names])
        for name in names:
            confluent.result(created, name)


class Follower:
    """Collects the committed records of a topic in `records`."""

    def __init__(self, client, topic, partitions):
        settings = client.base(group_id="unused", enable_auto_commit=False, check_crcs=True,
                               isolation_level="read_committed", reconnect_backoff_max_ms=500)
        self.consumer = until_exit(ck.Consumer(settings))
        self.consumer.assign([ck.TopicPartition(topic, p, ck.OFFSET_BEGINNING) for p in range(partitions)])
        self.records = []

    def poll(self):
        """Returns all records so far."""
        self.records += [confluent.stored(one) for one in self.consumer.consume(100_000, 0.05) if confluent.checked(one)]
        return self.records


def accepts(address):
    host, port = address.split(":")
    with socket.socket() as probe:
        return probe.connect_ex((host, int(port))) == 0


@dataclasses.dataclass
class Run:
    """Runs `function` in a new `Deployment`. The directory of a failed case is kept."""

    function: object
    count: int
    settings: dict

    def __call__(self, binary):
        signal.signal(signal.SIGALRM, time_out)
        signal.alarm(TIMEOUT_S)
        deployment = Deployment(binary, self.count, self.settings)
        try:
            deployment.start()
            self.function(deployment)
            deployment.stop()
        except Exception as error:
            for log in sorted(deployment.directory.glob("*.log")) + sorted(deployment.directory.glob("node-*/*.log")):
                lines = [line[:300] for line in log.read_text(errors="replace").splitlines() if line[:1] != "\t"]
                print(f"--- {log}", *lines[-12:], sep="\n", flush=True)
            raise AssertionError(f"{type(error).__name__}: {error} [data and logs: {deployment.directory}]"
                                 ).with_traceback(error.__traceback__) from None
        finally:
            deployment.end()
        shutil.rmtree(deployment.directory, ignore_errors=True)


def time_out(*_):
    raise AssertionError(f"no result within {TIMEOUT_S} s")


def case(application, settings=None):
    """Registers the decorated function, which takes a `Deployment`, for one node and for three."""

    def register(function):
        for count, size in ((1, "1 node"), (3, "3 nodes")):
            run = Run(function, count, settings or {})
            CASES.append(Case(application, f"{function.__name__}[{size}]", run, TIMEOUT_S + 120))
        return function

    return register
