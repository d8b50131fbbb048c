"""Three nodes run for an hour under both ledgers, while 20 GB pass through retention, compaction, packing, the tier and backups.

Memory, descriptors, mappings and disk usage must reach a plateau. `--minutes` changes the duration, but not the rate.
"""

import os
import re
import statistics
import subprocess
import time
import urllib.request
from contextlib import suppress
from pathlib import Path

import pytest

from harness.checks import equal
from harness.process import run

from .bulk import VALUE_BYTES, Bulk
from .test_single_node import summary
from .test_upgrade import Workload

pytestmark = [pytest.mark.highwater_only, pytest.mark.slow]

BYTES_PER_HOUR_MIN = 20e9
BYTES_PER_S = 2e6  # of each topic
RETAINED_BYTES = 256 << 20
TOPICS = {"deleted": [f"retention.bytes={RETAINED_BYTES}"],
          "compacted": ["cleanup.policy=compact"],
          "tiered": [f"retention.bytes={RETAINED_BYTES}", "remote.storage.enable=true", f"local.retention.bytes={RETAINED_BYTES // 8}"]}
SETTINGS = {"log.segment.bytes": 32 << 20, "log.retention.check.interval.ms": 10_000, "log.segment.compression.delay.ms": 5_000,
            "backup.interval.ms": 120_000, "backup.retention.count": 2, "remote.storage.delete.delay.ms": 60_000}
SAMPLE_S = 10
SAMPLES_PER_READ = 12
# The median of the last quarter of the run may exceed that of the second by this factor.
GROWTH_MAX = 1.15
COUNTERS = ("compaction_read_bytes", "packing_read_bytes", "remote_uploaded_bytes", "remote_downloaded_bytes", "remote_deleted_objects")
FAILURES = ("compaction_failures", "packing_failures", "remote_errors")


def disk_mib(*directories):
    # `du` fails if a file is deleted meanwhile, and still prints the sum.
    return int(subprocess.run(["du", "-smc", *directories], capture_output=True, check=False).stdout.split()[-2])


def count_handles(lines):
    """Counts descriptors or mappings, except for the existing segments of the ledgers' topics, which keep all records."""
    return sum(not re.search(rf"/data/(?!__|{'|'.join(TOPICS)})[^/]+/\d+\.msg$", it) for it in lines)


def open_files(process):
    for link in (process / "fd").iterdir():
        with suppress(FileNotFoundError):
            yield os.readlink(link)


def sample(nodes, store):
    values = {"MiB in the object store": disk_mib(store)}
    for node, broker in nodes.brokers.items():
        process = Path(f"/proc/{broker.pid}")
        values |= {f"MiB of memory {node}": int(re.search(r"RssAnon:\s*(\d+)", (process / "status").read_text())[1]) >> 10,
                   f"descriptors {node}": count_handles(open_files(process)),
                   f"mappings {node}": count_handles((process / "maps").read_text().splitlines()),
                   f"MiB on disk {node}": disk_mib(*(broker.data / f"{topic}-0" for topic in TOPICS))}
    return values


def growing(samples):
    """Prints the median of each quarter of the run, and returns the names of the values without a plateau."""
    size, names = len(samples) // 4, []
    for name in sorted(samples[0]):
        medians = [statistics.median_low(it[name] for it in samples[at * size:(at + 1) * size]) for at in range(4)]
        print(f"{name}: {medians}")
        if medians[3] > GROWTH_MAX * medians[1]:
            names.append(name)
    return names


def totals(nodes, names):
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    text = "".join(opener.open(f"http://{it.addresses['http']}/metrics", timeout=60).read().decode() for it in nodes.brokers.values())
    series = {name: re.findall(rf"^highwater_{name}_total\S* (.*)", text, re.MULTILINE) for name in names}
    assert all(series.values()), f"a metric is missing: {series}"
    return {name: sum(map(float, values)) for name, values in series.items()}


@pytest.mark.timeout(0)
def test_nothing_is_lost_and_resource_usage_reaches_a_plateau(launcher, pytestconfig):
    minutes, store = pytestconfig.option.minutes or 60, launcher.directory / "store"
    store.mkdir()
    nodes = launcher.cluster(3, SETTINGS | {"remote.storage.url": store.as_uri()}, listeners=("kafka", "mqtt", "http")).start()
    nodes.await_whole()
    for topic, settings in TOPICS.items():
        run(nodes.binary, "topic", "create", topic, "-p1", *(f"-c{it}" for it in settings), "-b", nodes.bootstrap)
    workload = Workload(nodes)
    bulks = [Bulk(workload.load, topic, BYTES_PER_S) for topic in TOPICS]
    samples, end = [], time.monotonic() + 60 * minutes
    while time.monotonic() < end:
        time.sleep(SAMPLE_S)
        samples.append(sample(nodes, store))
        equal(workload.book.faults, [], "failed clients")
        if len(samples) % SAMPLES_PER_READ == 0:
            workload.await_progress(samples[-1])
            for bulk in bulks:
                bulk.read_again(RETAINED_BYTES // VALUE_BYTES)
    workload.load.stop()
    produced, counters = VALUE_BYTES * sum(it.end for it in bulks), totals(nodes, COUNTERS)
    print(f"{produced / 1e9:.1f} GB produced; {counters}; {summary(workload.load, workload.mqtt)}")
    without_plateau = growing(samples)
    workload.copier.verify(workload.verify())
    print(nodes.command("backup", "verify", "-b", nodes.bootstrap))
    assert produced >= BYTES_PER_HOUR_MIN * minutes / 60 and all(counters.values()), "the run did too little"
    equal(totals(nodes, FAILURES), dict.fromkeys(FAILURES, 0), "failures")
    equal(without_plateau, [], "the values that keep growing")
