"""Apache Kafka as one side of a benchmark."""

import pathlib
import sys

from brokers import Broker

ROOT = pathlib.Path(__file__).resolve().parents[2]
sys.path.append(str(ROOT / "tests"))
from harness import apache_kafka  # noqa: E402

# The flags of kafka-server-start.sh and kafka-run-class.sh.
JVM_FLAGS = ("-Xmx1G", "-Xms1G", "-server", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20",
             "-XX:InitiatingHeapOccupancyPercent=35", "-XX:+ExplicitGCInvokesConcurrent",
             "-XX:MaxInlineLevel=15", "-Djava.awt.headless=true")
version = apache_kafka.version


def prepare_node(directory, ports, node, settings):
    """Configures and, if it is new, formats node `node` (from 1) of the nodes that listen on `ports`.

    Each node's controller uses the next port. Returns the command that starts it."""
    pairs = [(port, port + 1) for port in ports]
    return apache_kafka.Node(directory, apache_kafka.parse_settings(settings), pairs, node, JVM_FLAGS).command()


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
        command = prepare_node(self.directory, [self.port], 1, self.all_settings())
        return self.start_command(command, topic, probe)

    def before_cold_read(self):
        """Does not restart: Kafka does not mmap the files it serves, and would lose its JIT-compiled code."""
        self.drop_page_cache()
