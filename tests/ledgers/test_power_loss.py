"""Repeatedly discards the page cache of a broker's ext4 file system under load, and verifies the ledger.

`kill -9` keeps the page cache, so it cannot detect a missing fsync. Here the broker recovers from a copy of its block
device. That copy has every write that the device received: only the simulator loses a device's cache or tears a write.
The cases need root and a loop device.
"""

import ctypes
import os
import random
import uuid

import pytest

from harness.checks import eventually
from harness.loop_device import LoopDevice
from harness.process import run

from .book import Book, Broken, check_log
from .load import Load, read_all

pytestmark = [pytest.mark.slow, pytest.mark.highwater_only]

CLONE_NEWNS = 0x20000
PARTITIONS = 100
# The partition of this topic gets a fifth of the records, so that its segments roll.
ROLLING = "small-segments"
RECORDS_PER_S = 10_000  # of each producer
RECORDS_PER_ROUND = (5_000, 30_000)


def enter_mount_namespace():
    """The mounts of the case then end with its processes, even if these are killed."""
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNS):
        raise OSError(f"cannot create a mount namespace: {os.strerror(ctypes.get_errno())}")
    run("mount", "--make-rprivate", "/")


def change_boot_id(directory):
    """Otherwise the broker would conclude from `no-failed-sync` that the page cache has survived."""
    path = directory / str(uuid.uuid4())
    path.write_text(f"{path.name}\n")
    run("mount", "--bind", path, "/proc/sys/kernel/random/boot_id")


def power_losses(launcher, options, topic, settings):
    """Yields the ledger and the recovered log after each power loss. The producers retry what was in flight."""
    print(f"seed {options.seed}")
    book, chance = Book(), random.Random(options.seed)
    places = [(topic, partition) for partition in range(PARTITIONS)] + [(ROLLING, 0)] * (PARTITIONS // 4)
    enter_mount_namespace()
    with LoopDevice(launcher.directory) as device:
        cluster = launcher.cluster(settings=settings, faults=True, data=device.path / "data").start()
        load = Load(cluster.bootstrap, book, RECORDS_PER_S)
        load.create_topic(topic, PARTITIONS)
        load.create_topic(ROLLING, 1)
        for number in range(options.rounds or 5):
            load.end.clear()
            load.spawn(load.produce, f"i{number}", {"enable.idempotence": True}, "none", places)
            load.spawn(load.produce, f"p{number}", {"acks": "all"}, "none", places)
            count = len(book.acked) + chance.randint(*RECORDS_PER_ROUND)
            eventually(lambda: len(book.acked) >= count, f"{count} acknowledged records", 60, 0.01)
            cluster.pause(1)
            load.end.set()
            snapshot = device.snapshot()
            cluster.kill()
            device.restore(snapshot)
            change_boot_id(launcher.directory)
            cluster.start()
            load.stop()
            print(f"round {number + 1}: {len(book.acked)} acknowledged, {load.counts['failed']} failed")
            yield book, read_all(cluster.bootstrap, sorted(set(places)))
        cluster.stop()


# The small journal is reclaimed and overwritten in every round.
@pytest.mark.parametrize("settings", [{}, {"journal.bytes": 4 << 20}], ids=["default", "small-journal"])
def test_no_acknowledged_record_is_lost_with_the_page_cache(launcher, pytestconfig, settings):
    for book, log in power_losses(launcher, pytestconfig.option, "fsync", settings):
        check_log(book, log)


def test_records_that_are_acknowledged_without_fsync_are_lost(launcher, pytestconfig):
    """Shows that the case above can fail."""
    for book, log in power_losses(launcher, pytestconfig.option, "replicated", {}):
        stored = {value for records in log.values() for _, value in records}
        if lost := set(book.acked.values()) - stored:
            print(f"{len(lost)} acknowledged records are lost")
            with pytest.raises(Broken):
                check_log(book, log)
            launcher.clusters[0].stop()
            return
    pytest.fail("durability=replicated lost no record, so the page cache was not discarded")
