"""Runs Apache Kafka: from the jars of the client test suite, or through a script named by KAFKA_PEER."""

import functools
import pathlib
import subprocess

from brokers import Broker, Failed

ROOT = pathlib.Path(__file__).resolve().parents[2]
# The flags of kafka-server-start.sh and kafka-run-class.sh.
JVM_FLAGS = ("-Xmx1G", "-Xms1G", "-server", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20",
             "-XX:InitiatingHeapOccupancyPercent=35", "-XX:+ExplicitGCInvokesConcurrent",
             "-XX:MaxInlineLevel=15", "-Djava.awt.headless=true")
# As in the server.properties of Kafka's distribution.
SINGLE_NODE = ("offsets.topic.replication.factor=1", "transaction.state.log.replication.factor=1",
               "transaction.state.log.min.isr=1", "share.coordinator.state.topic.replication.factor=1",
               "share.coordinator.state.topic.min.isr=1")
CLUSTER_ID = "aGlnaHdhdGVyLWJlbmNoZQ"


@functools.cache
def jars():
    """Returns the directory of Kafka's jars. Maven fetches those of tests/clients/pom.xml on first use."""
    setup = [ROOT / "tests/clients/setup", "--only", "java"]
    return pathlib.Path(subprocess.run(setup, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()) / "java"


def version():
    return next(jars().glob("kafka_2.13-*.jar")).stem.removeprefix("kafka_2.13-")


def java(*arguments):
    return ["java", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", f"{jars()}/*", *map(str, arguments)]


def prepare_node(directory, ports, node, settings):
    """Configures and, if it is new, formats node `node` (from 1) of the nodes that listen on `ports`.

    Each node is broker and controller; the controller uses the next port. Returns the command that starts it."""
    port = ports[node - 1]
    voters = ",".join(f"{voter}@127.0.0.1:{its_port + 1}" for voter, its_port in enumerate(ports, 1))
    directory.mkdir(parents=True, exist_ok=True)
    properties = directory / "server.properties"
    properties.write_text("\n".join([
        "process.roles=broker,controller", f"node.id={node}", f"controller.quorum.voters={voters}",
        f"listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{port + 1}",
        "controller.listener.names=CONTROLLER", f"log.dirs={directory / 'data'}", *settings, ""]))
    if not (directory / "data/meta.properties").exists():
        command = java("kafka.tools.StorageTool", "format", "-t", CLUSTER_ID, "-c", properties)
        done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=300)
        if done.returncode != 0:
            raise Failed(f"cannot format Kafka's directory: {(done.stdout + done.stderr)[-400:]}")
    return java(*JVM_FLAGS, "kafka.Kafka", properties)


class Kafka(Broker):
    """One Apache Kafka node, controller and broker, with its defaults and a 1 GiB heap."""

    side = "kafka"
    no_sync = ()
    sync = ("--config", "flush.messages=1")
    state_config = {False: f"flush.messages={2**63 - 1}", True: "flush.messages=1"}

    def add_tls_listener(self, port, keystore):
        listeners = f"PLAINTEXT://{self.bootstrap},CONTROLLER://127.0.0.1:{self.port + 1},SSL://127.0.0.1:{port}"
        self.settings = (f"listeners={listeners}", "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,"
                         "CONTROLLER:PLAINTEXT,SSL:SSL", "ssl.keystore.type=PEM", f"ssl.keystore.location={keystore}")

    def start(self, *probe, topic="first"):
        """Formatting a new data directory is not part of the measured time."""
        command = prepare_node(self.directory, [self.port], 1, (*SINGLE_NODE, *self.all_settings()))
        return self.start_command(command, topic, probe)

    def before_cold_read(self):
        """Does not restart: Kafka does not mmap the files it serves, and would lose its JIT-compiled code."""
        self.drop_page_cache()


class ScriptedKafka(Kafka):
    """A Kafka node that the script `peer` starts; see docs/benchmarking.md."""

    def __init__(self, peer, directory, load):
        super().__init__(directory, load)
        self.peer = peer

    def script(self, verb, *arguments):
        with open(self.directory / "peer.log", "ab") as log:
            return subprocess.Popen([self.peer, verb, self.directory, *arguments],
                                    stdout=log, stderr=log)

    def format(self):
        """The script formats at the first start."""
        self.script("start", str(self.port)).wait(timeout=300)
        self.script("stop").wait(timeout=120)

    def start(self, *probe, topic="first"):
        self.log.unlink(missing_ok=True)
        process = self.script("start", str(self.port), *self.all_settings())
        figures = self.run("start", topic, "--limit-seconds", 300, *probe, limit=900)
        process.wait(timeout=300)
        self.pid = int((self.directory / "pid").read_text())
        return figures
