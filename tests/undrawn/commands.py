"""Runs `highwater` commands against a `World`."""

import json

from harness.checks import eventually
from harness.process import run


def command(world, line, **options):
    running = ",".join(broker.bootstrap for broker in world.brokers if broker.is_alive())
    return run(world.binary, *line.split(), "-b", running, **options)


def result(world, line):
    return json.loads(command(world, f"{line} -o json"))


def await_values(world, topic, values):
    """Waits until the topic, which has one partition, holds exactly `values`."""
    eventually(lambda: topic in command(world, "topic list").split(), f"the topic {topic}", 60)
    eventually(lambda: command(world, f"consume {topic} --offset start -e").split() == values, f"the records {values}", 60)


def store_settings(launcher):
    """Creates a directory for tiered records, and returns the settings that use it."""
    (launcher.directory / "store").mkdir()
    return {"remote.storage.url": f"file://{launcher.directory}/store", "log.retention.check.interval.ms": 200}


def await_tiered(world, topic, offset):
    """Waits until the records below `offset` are only in the object store."""
    eventually(lambda: result(world, f"topic describe {topic}")[0]["partitions"][0]["local_start_offset"] == offset, "the upload", 60)
