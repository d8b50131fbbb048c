"""Three nodes run for two hours under both ledgers, while 40 GB pass through retention, compaction, packing, the tier and backups.

A pull link and a push link copy the records to a fourth node, which is a cluster of its own. On all four, memory, descriptors,
mappings, threads and disk usage must reach a plateau. `--minutes` changes the duration, but not the rate.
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
from .linked import PREFIX, LinkedCluster
from .test_single_node import summary
from .test_upgrade import Workload, grow_raft_log

pytestmark = [pytest.mark.highwater_only, pytest.mark.slow]

MINUTES = 120
BYTES_PER_HOUR_MIN = 20e9
BYTES_PER_S = 2e6  # of each topic
RETAINED_BYTES = 256 << 20
TOPICS = {"deleted": [f"retention.bytes={RETAINED_BYTES}"],
          "compacted": ["cleanup.policy=compact"],
          "tiered": [f"retention.bytes={RETAINED_BYTES}", "remote.storage.enable=true", f"local.retention.bytes={RETAINED_BYTES // 8}"]}
LOG_SETTINGS = {"log.segment.bytes": 32 << 20, "log.retention.check.interval.ms": 10_000, "log.segment.compression.delay.ms": 5_000}
SETTINGS = LOG_SETTINGS | {"backup.interval.ms": 120_000, "backup.retention.count": 2, "remote.storage.delete.delay.ms": 60_000}
SAMPLE_S = 10
SAMPLES_PER_READ = 12
# A broker keeps the Raft log in memory until it has 4 MiB and is replaced by a snapshot. The links alone would take
# hours to fill it, which would look like a leak. With these changes it is replaced every few minutes.
QUOTAS_PER_SAMPLE = 100
# The median of the last quarter of the run may exceed that of the second by this factor.
GROWTH_MAX = 1.15
# The pools for the disk and the object store start threads on demand, up to 79 in all, and keep them. One burst can add 30.
POOL_THREAD, POOL_THREADS_MAX = re.compile(r"highwater-(io|store)"), 79
# A stack and a signal stack, each with a guard page.
MAPPINGS_PER_THREAD = 4
COUNTERS = ("compaction_read_bytes", "packing_read_bytes", "remote_uploaded_bytes", "remote_downloaded_bytes", "remote_deleted_objects")
FAILURES = ("compaction_failures", "packing_failures", "remote_errors")


def disk_mib(*directories):
    # `du` fails if a file is deleted meanwhile, and still prints the sum.
    return int(subprocess.run(["du", "-smc", *directories], capture_output=True, check=False).stdout.split()[-2])


def count_handles(lines):
    """Counts descriptors or mappings, except for the existing segments of the ledgers' topics, which keep all records."""
    return sum(not re.search(rf"/data/(?!__|({PREFIX})?({'|'.join(TOPICS)}))[^/]+/\d+\.msg$", it) for it in lines)


def open_files(process):
    for link in (process / "fd").iterdir():
        with suppress(FileNotFoundError):
            yield os.readlink(link)


def thread_names(process):
    for thread in (process / "task").iterdir():
        with suppress(FileNotFoundError, ProcessLookupError):
            yield (thread / "comm").read_text()


def sample(brokers, store):
    values = {"MiB in the object store": disk_mib(store)}
    for node, broker in brokers.items():
        process = Path(f"/proc/{broker.pid}")
        threads = list(thread_names(process))
        pooled_count = sum(bool(POOL_THREAD.match(name)) for name in threads)
        assert pooled_count <= POOL_THREADS_MAX, f"node {node} has {pooled_count} threads in its pools"
        values |= {f"MiB of memory {node}": int(re.search(r"RssAnon:\s*(\d+)", (process / "status").read_text())[1]) >> 10,
                   f"other threads {node}": len(threads) - pooled_count,
                   f"descriptors {node}": count_handles(open_files(process)),
                   f"mappings {node}": count_handles((process / "maps").read_text().splitlines()) - MAPPINGS_PER_THREAD * pooled_count,
                   f"MiB on disk {node}": disk_mib(*(path for topic in TOPICS for path in broker.data.glob(f"*{topic}-0")))}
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
    minutes, store = pytestconfig.option.minutes or MINUTES, launcher.directory / "store"
    store.mkdir()
    nodes = launcher.cluster(3, SETTINGS | {"remote.storage.url": store.as_uri()}, listeners=("kafka", "mqtt", "http")).start()
    copy = launcher.cluster(1, LOG_SETTINGS, listeners=("kafka", "http")).start()
    nodes.await_whole()
    for topic, settings in TOPICS.items():
        run(nodes.binary, "topic", "create", topic, "-p1", *(f"-c{it}" for it in settings), "-b", nodes.bootstrap)
    workload = Workload(nodes)
    bulks = [Bulk(workload.load, topic, BYTES_PER_S) for topic in TOPICS]
    linked = LinkedCluster(nodes, copy, mirrored=bulks[:2], pushed=bulks[2], pushed_settings=TOPICS["deleted"])
    brokers = nodes.brokers | {"linked": copy.brokers[1]}
    samples, end = [], time.monotonic() + 60 * minutes
    while time.monotonic() < end:
        time.sleep(SAMPLE_S)
        for cluster in (nodes, copy):
            grow_raft_log(cluster.brokers[1], QUOTAS_PER_SAMPLE)
        samples.append(sample(brokers, store))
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
    linked.verify()
    print(nodes.command("backup", "verify", "-b", nodes.bootstrap))
    assert produced >= BYTES_PER_HOUR_MIN * minutes / 60 and all(counters.values()), "the run did too little"
    equal(totals(nodes, FAILURES), dict.fromkeys(FAILURES, 0), "failures")
    equal(without_plateau, [], "the values that keep growing")
