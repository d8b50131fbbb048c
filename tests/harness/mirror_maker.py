"""One MirrorMaker 2 process."""

import os

from . import apache_kafka
from .launcher import Launcher
from .process import Process

# As in connect-mirror-maker.sh and kafka-run-class.sh.
JVM_FLAGS = ("-Xms256M", "-Xmx2G", "-server", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20")
TUNED = {"producer.batch.size": 900_000, "producer.linger.ms": 20, "producer.max.request.size": 8 << 20,
         "producer.send.buffer.bytes": -1, "consumer.receive.buffer.bytes": -1, "consumer.max.partition.fetch.bytes": 4 << 20}


def start(launcher: Launcher, source: str, target: str, topic: str, is_tuned: bool = False) -> Process:
    """Copies `topic` under its own name, with one task per core. `is_tuned` gives it the large batches that a WAN needs."""
    settings = {"clusters": "source,target", "source.bootstrap.servers": source, "target.bootstrap.servers": target,
                "source->target.enabled": "true", "source->target.topics": topic, "tasks.max": os.cpu_count(),
                "replication.policy.class": "org.apache.kafka.connect.mirror.IdentityReplicationPolicy",
                "emit.heartbeats.enabled": "false", "emit.checkpoints.enabled": "false", "sync.topic.acls.enabled": "false",
                "source.consumer.isolation.level": "read_committed", "target.plugin.discovery": "service_load",
                "target.producer.enable.idempotence": "true", "target.producer.compression.type": "lz4",
                "target.producer.max.in.flight.requests.per.connection": 5, "offset.storage.partitions": 1,
                "status.storage.partitions": 1}
    for prefix in ("", "offset-syncs.topic.", "config.storage.", "offset.storage.", "status.storage."):
        settings[f"{prefix}replication.factor"] = 1
    if is_tuned:
        settings |= {f"{'target' if key.startswith('producer') else 'source'}.{key}": value for key, value in TUNED.items()}
    properties = launcher.directory / "mm2.properties"
    properties.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
    return launcher.spawn("mirrormaker", *apache_kafka.java(*JVM_FLAGS, "org.apache.kafka.connect.mirror.MirrorMaker",
                                                            properties, step="connect"))
