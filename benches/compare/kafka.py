"""Apache Kafka as one side of a benchmark."""

import pathlib

from brokers import Broker
from harness import apache_kafka
from harness.ports import reserve_port

ROOT = pathlib.Path(__file__).resolve().parents[2]

# The flags of kafka-server-start.sh and kafka-run-class.sh.
JVM_FLAGS = ("-Xmx1G", "-Xms1G", "-server", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20",
             "-XX:InitiatingHeapOccupancyPercent=35", "-XX:+ExplicitGCInvokesConcurrent",
             "-XX:MaxInlineLevel=15", "-Djava.awt.headless=true")
version = apache_kafka.version


class Kafka(Broker):
    """One Apache Kafka node, controller and broker, with its defaults and a 1 GiB heap."""

    side = "kafka"
    no_sync = ()
    sync = ("--config", "flush.messages=1")
    state_config = {False: f"flush.messages={2**63 - 1}", True: "flush.messages=1"}

    def __init__(self, bench, name):
        super().__init__(bench, name)
        self.controller_port = reserve_port()

    def add_tls_listener(self, port, keystore):
        listeners = f"PLAINTEXT://{self.bootstrap},CONTROLLER://127.0.0.1:{self.controller_port},SSL://127.0.0.1:{port}"
        self.settings = (f"listeners={listeners}", "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,"
                         "CONTROLLER:PLAINTEXT,SSL:SSL", "ssl.keystore.type=PEM", f"ssl.keystore.location={keystore}")

    def configure(self) -> apache_kafka.Node:
        """Formats a new data directory, which is therefore not part of the startup time."""
        settings = apache_kafka.parse_settings(self.all_settings())
        node = apache_kafka.Node(self.directory, settings, [(self.port, self.controller_port)], jvm_flags=JVM_FLAGS)
        node.format()
        return node

    def before_cold_read(self):
        """Does not restart: Kafka does not mmap the files it serves, and would lose its JIT-compiled code."""
        self.drop_page_cache()
