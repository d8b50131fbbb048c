"""Runs Apache Kafka on loopback, from the jars that clients/setup installs. All suites and benchmarks start it from here."""

import functools
import subprocess
from pathlib import Path

from .ports import reserve_ports
from .process import Process, run

CLUSTER_ID = "aGlnaHdhdGVyLXNvdXJjZQ"
# For a short-lived JVM, which should not spend time on optimising.
TEST_JVM_FLAGS = ("-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Xmx512m")
# Without it, the JVM prints a warning when a codec or RocksDB loads its native library.
NATIVE_ACCESS = "--enable-native-access=ALL-UNNAMED"
# As in the server.properties of Kafka's distribution.
SINGLE_NODE = {"offsets.topic.replication.factor": 1, "transaction.state.log.replication.factor": 1,
               "transaction.state.log.min.isr": 1, "share.coordinator.state.topic.replication.factor": 1,
               "share.coordinator.state.topic.min.isr": 1}
# The default of 50 partitions each is slow to create.
SMALL_INTERNAL_TOPICS = {"offsets.topic.num.partitions": 1, "transaction.state.log.num.partitions": 1}


@functools.cache
def jars(step="jars"):
    """Returns the directory of Kafka's jars, or of those of another step of the setup, such as "connect". Maven fetches them on first use."""
    setup = [Path(__file__).resolve().parents[1] / "clients/setup", "--only", step]
    return Path(subprocess.run(setup, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()) / step


def version():
    return next(jars().glob("kafka_2.13-*.jar")).stem.removeprefix("kafka_2.13-")


def java(*arguments, step="jars"):
    return ["java", NATIVE_ACCESS, "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", f"{jars(step)}/*", *map(str, arguments)]


def connect_java(*arguments):
    """Returns the command line of Connect or MirrorMaker 2."""
    return java(*TEST_JVM_FLAGS, *arguments, step="connect")


def run_tool(main_class, *arguments, **options):
    return run(*java(*TEST_JVM_FLAGS, main_class, *arguments), **options)


def parse_settings(assignments):
    """Converts KEY=VALUE strings to a dictionary."""
    return dict(assignment.split("=", 1) for assignment in assignments)


class Node(Process):
    """A KRaft node that is both broker and controller, with all its files in `directory`.

    `ports` has a (broker port, controller port) pair for each node of the cluster, in the order of the node ids,
    which start at 1. The default is a single node on reserved ports. `settings` may override any property.
    """

    def __init__(self, directory, settings, ports=None, node_id=1, jvm_flags=TEST_JVM_FLAGS):
        ports = ports or [reserve_ports(2)]
        self.bootstrap, controller = (f"127.0.0.1:{port}" for port in ports[node_id - 1])
        self.data, self.properties = directory / "data", directory / "server.properties"
        super().__init__(java(*jvm_flags, "-Dorg.slf4j.simpleLogger.log.kafka.server.KafkaRaftServer=info", "kafka.Kafka",
                              self.properties), directory / "kafka.log")
        voters = ",".join(f"{voter}@127.0.0.1:{port}" for voter, (_, port) in enumerate(ports, 1))
        properties = {
            "process.roles": "broker,controller", "node.id": node_id, "log.dirs": self.data,
            "controller.quorum.voters": voters, "controller.listener.names": "CONTROLLER",
            "listeners": f"PLAINTEXT://{self.bootstrap},CONTROLLER://{controller}",
            **(SINGLE_NODE if len(ports) == 1 else {}), **settings}
        directory.mkdir(parents=True, exist_ok=True)
        self.properties.write_text("".join(f"{key}={value}\n" for key, value in properties.items()).replace("\\", "\\\\"))

    def format(self, *options, run=run_tool):
        """Formats the data directory if it is new. `run` may use a JVM that is already running."""
        if not (self.data / "meta.properties").exists():
            run("kafka.tools.StorageTool", "format", "-t", CLUSTER_ID, "-c", self.properties, *options)

    def command(self):
        """Formats the node if needed, and returns its command line."""
        self.format()
        return self.arguments

    def spawn(self, *more):
        self.log.unlink(missing_ok=True)
        super().spawn(*more)

    def await_start(self):
        self.wait_for(lambda: "Kafka Server started" in self.log.read_text(errors="replace"), "Apache Kafka starts")
