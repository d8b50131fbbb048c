"""The brokers and application processes of one case, and the case registry."""

import functools

import confluent_kafka as ck
import confluent_kafka.admin as cka

from harness import apache_kafka
from harness.checks import eventually
from harness.launcher import APACHE_KAFKA

from .. import confluent
from ..external import JAVA
from ..model import Case, sized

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


class Deployment:
    """One broker or three broker processes, and the applications that use them.

    Three brokers create topics with three replicas.
    """

    def __init__(self, launcher, count, settings, faults):
        self.launcher, self.binary, self.directory = launcher, launcher.binary, launcher.directory
        self.count, self.processes = count, []
        own = apache_kafka.SMALL_INTERNAL_TOPICS if self.binary == APACHE_KAFKA else {}
        own = {"default.replication.factor": 3} if count > 1 else own
        self.cluster = launcher.cluster(count, own | settings, faults=faults, listeners=("kafka", "mqtt")).start()
        self.bootstrap = self.cluster.bootstrap
        if count > 1:
            self.cluster.await_whole(WAIT_S)
        self.client = until_exit(confluent.Client(self.bootstrap))

    # Brokers

    def crash_broker(self, number, meanwhile):
        """Kills a broker with SIGKILL and restarts it. If other brokers are left, calls `meanwhile()` in between."""
        self.cluster.kill(number)
        if self.count > 1:
            meanwhile()
        self.cluster.start(number)
        if self.count > 1:
            self.cluster.await_whole(WAIT_S)

    def apache_kafka(self, name):
        """Starts a single-node Apache Kafka, and returns its address."""
        node = self.launcher.add(apache_kafka.Node(self.directory / name, apache_kafka.SMALL_INTERNAL_TOPICS))
        self.processes.append(node)
        node.spawn()
        node.await_start()
        return node.bootstrap

    # Applications

    def run(self, name, *command):
        """Starts an application, which must not exit by itself."""
        self.processes.append(self.launcher.spawn(name, *command))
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


def run(function, count, settings, faults, launcher):
    deployment = Deployment(launcher, count, settings, faults)
    function(deployment)
    for process in deployment.processes:
        if process.popen:
            process.kill()


def case(application, settings=None, faults=False, alone=False, slow=False, name=None, cases=CASES):
    """Registers the decorated function, which takes a `Deployment`, for one node and for three."""

    def register(function):
        for count in (1, 3):
            cases.append(Case(application, sized(name or function.__name__, count),
                              functools.partial(run, function, count, settings or {}, faults), TIMEOUT_S, alone, slow,
                              highwater_only=count > 1, faults=faults))
        return function

    return register
