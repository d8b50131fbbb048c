"""The rows of the comparison, in the order in which they run."""

import concurrent.futures
import os
import time

import compressed
import fleet
import installed
import mqtt
from brokers import Failed, allocated_bytes, with_device_writes
from clusters import catch_up, cluster, deletion, scale
from journal_limits import eviction_limit, journal_limits
from machine import machine
from monitoring import metrics
from security import acls, tls
from storage import logs, packing, replication

SEALED_SEGMENT_BYTES = 16 << 20
# Highwater's tail cache holds the last 64 MiB, so a fetch row reads only the first half of its topic.
BEYOND_TAIL_CACHE = ("--fraction", 0.5)
LOADED_MB_S = 50

TXN_PRODUCERS = (1, 16)
# Kafka commits few transactions a second, so its JIT needs a long warm-up.
TXN_WARM_SECONDS = 30


def start(bench):
    """Cold start, from exec to the first acknowledged record, in an empty data directory; idle memory.

    Kafka's directory is formatted beforehand. The record goes to an auto-created topic.
    """
    bench.stop()
    for side in bench.sides * bench.options.pairs:
        os.sync()
        bench.record("start", side, side.start())
        time.sleep(5)
        bench.record("idle_memory", side, side.usage())
        side.discard()


def bursts(bench, row, *arguments, sync=False, partitions=8, **options):
    """Measures `bench.produce` in turns, each on a new topic."""
    bench.running()
    for side in bench.turns():
        with bench.topic([side], row, sync=sync, partitions=partitions):
            bench.record(row, side, with_device_writes(
                bench.directory, lambda: bench.produce(side, row, *arguments, "--acks", "all" if sync else 1, **options)))


def produce(bench):
    """64 KiB batches without fsync: 1 KiB records, 100 B records, and 1 KiB records with zstd."""
    for record_bytes in (1024, 100):
        bursts(bench, f"produce_nosync_{record_bytes}", "--record-bytes", record_bytes)
    bursts(bench, "produce_zstd", "--codec", "zstd")


def produce_partitions(bench):
    """64 KiB batches of 1 KiB records to 1,000 partitions, without fsync."""
    bench.running()
    # Kafka takes long to create and delete these partitions, so all turns use the same topic.
    with bench.topic(bench.sides, "wide", partitions=1000) as topic:
        for side in bench.turns():
            bench.record("produce_partitions_1000", side, with_device_writes(bench.directory, lambda: bench.produce(side, topic)))


def produce_sync(bench):
    """64 KiB batches with fsync before the acknowledgement."""
    for record_bytes in (100, 1024, 10240):
        bursts(bench, f"produce_sync_{record_bytes}", "--record-bytes", record_bytes, sync=True)


def single_records(bench, row, connections, seconds=None):
    bench.running()
    with bench.topic(bench.sides, row):
        for side in bench.turns():
            bench.record(row, side, bench.requests(side, row, connections, seconds))


def requests(bench):
    """One 100 B record per request, 50 connections, one request in flight on each."""
    single_records(bench, "requests", 50)


def sweeps(bench):
    """The other points of the plots of CPU against partitions, connections and record size."""
    seconds = bench.options.seconds / 2
    for count in (1, 100):
        bursts(bench, f"produce_partitions_{count}", partitions=count, seconds=seconds)
    for count in (1, 8, 200, 1000):
        single_records(bench, f"requests_{count}", count, seconds)
    for size in (10, 10240, 102400):
        bursts(bench, f"produce_nosync_{size}", "--record-bytes", size, seconds=seconds)


def tail(bench):
    """Consumers at the tail of 8 partitions that are written at 40 MB/s."""
    bench.running()

    def consume(side, consumers, seconds):
        with bench.topic([side], "tail"):
            return side.measured("tail", "tail", "--warmup", 0.5, "--seconds", seconds,
                                 "--consumers", consumers, "--mb-per-second", 40)

    for side in bench.sides:
        installed.warm_up(bench, side, lambda seconds: consume(side, 10, seconds))
    for consumers in (1, 10):
        for side in bench.turns():
            bench.record(f"tail_{consumers}", side, consume(side, consumers, bench.options.seconds))


def fetched(side, topic, record_bytes, *arguments):
    """Counts the bytes of values only: a Fetch response of Kafka may end with part of a batch."""
    figures = side.measured("fetch", topic, *arguments)
    if not figures["records"]:
        raise Failed(f"fetched no records from {topic}")
    gb = figures["records"] * record_bytes / 1e9
    return {**figures, "mb_s": round(gb * 1e3 / figures["seconds"], 1),
            "broker_cpu_s_gb": round(figures["broker_cpu_s"] / gb, 4)}


def old_records(bench, row, record_bytes, *settings, consumers=1, seconds=None):
    bench.running()
    with bench.topic(bench.sides, row, *settings):
        for side in bench.sides:
            bench.fill(side, row, bench.options.read_mb, "--record-bytes", record_bytes)
        for side in bench.turns():
            bench.record(row, side, fetched(side, row, record_bytes, "--again", *BEYOND_TAIL_CACHE, "--consumers", consumers,
                                            "--warmup", 0.5, "--seconds", seconds or bench.options.seconds))


def fetch(bench):
    """One consumer reads 1 KiB and 100 B records from the page cache, from active and from sealed segments."""
    for record_bytes in (1024, 100):
        old_records(bench, f"fetch_active_{record_bytes}", record_bytes)
        old_records(bench, f"fetch_sealed_{record_bytes}", record_bytes, f"segment.bytes={SEALED_SEGMENT_BYTES}")


def fetch_shared(bench):
    """Ten consumers read the same 1 KiB records from the page cache."""
    # Ten responses of 8 MiB complete at about the same time, so a short burst would be imprecise.
    old_records(bench, "fetch_shared", 1024, consumers=10, seconds=bench.options.seconds + 3)


def fetch_cold(bench):
    """One consumer reads 1 KiB records from disk."""
    bench.running()
    with bench.topic(bench.sides, "fetch_cold") as row:
        for side in bench.sides:
            bench.fill(side, row, bench.options.read_mb)
        for side in bench.turns():
            side.before_cold_read()
            bench.record(row, side, fetched(side, row, 1024, "--warmup", 0, "--seconds", 60))


def e2e_span(bench):
    """Returns the warm-up and the measured seconds of an end-to-end row."""
    return 1, bench.options.seconds * 5 / 3


def latency(bench, side, row, *arguments):
    warmup, seconds = e2e_span(bench)
    return side.measured("e2e", row, "--warmup", warmup, "--seconds", seconds, *arguments)


def e2e(bench):
    """End-to-end latency at 1,000 messages of 100 B a second, open loop, acks=1, no fsync."""
    bench.running()
    with bench.topic(bench.sides, "e2e", partitions=1) as row:
        for side in bench.turns():
            bench.record(row, side, latency(bench, side, row))


def e2e_loaded(bench):
    """As e2e, while another topic is written at 50 MB/s and one consumer reads a third at full speed."""
    bench.running()
    span = ("--warmup", 0, "--seconds", sum(e2e_span(bench)) + 0.3)
    with bench.topic(bench.sides, "backlog"), bench.topic(bench.sides, "e2e_loaded", partitions=1) as row:
        for side in bench.sides:
            bench.fill(side, "backlog", bench.options.read_mb)
        for side in bench.turns():
            with bench.topic([side], "bulk"), concurrent.futures.ThreadPoolExecutor() as pool:
                writer = pool.submit(side.run, "produce", "bulk", *span, "--mb-per-second", LOADED_MB_S)
                reader = pool.submit(side.run, "fetch", "backlog", *span, "--again", *BEYOND_TAIL_CACHE)
                figures = latency(bench, side, row)
                bench.record(row, side, {**figures, "writer_mb_s": writer.result()["mb_s"],
                                         "reader_mb_s": reader.result()["mb_s"]})


def e2e_sync(bench):
    """As e2e, with fsync before the acknowledgement and before a consumer sees the message."""
    bench.running()
    with bench.topic(bench.sides, "e2e_sync", sync=True, partitions=1) as row:
        for side in bench.turns():
            bench.record(row, side, latency(bench, side, row, "--acks", "all", "--rate", 200))


def transactions(bench):
    """Committed transactions a second of 1 and 16 producers, without and with fsync."""
    bench.running()

    def commit(side, producers, sync, seconds):
        bench.fresh(side, "txn", side.sync if sync else side.no_sync)
        return side.measured("txn", "txn", "--producers", producers, "--warmup", 0.5,
                             "--seconds", seconds, "--state-config", side.state_config[sync])

    for side in bench.sides:
        is_long = side.side == "kafka" and not bench.options.quick
        commit(side, 64, False, TXN_WARM_SECONDS if is_long else 1)
    for sync in (False, True):
        for producers in TXN_PRODUCERS:
            row = f"txn_{'sync' if sync else 'nosync'}_{producers}"
            for side in bench.turns():
                bench.record(row, side, commit(side, producers, sync, bench.options.seconds))


def compaction(bench):
    """Broker CPU and additional memory to compact 1 GB of 100 B records with 1 million keys."""

    def compact(side, mb):
        configs = ("--config", f"segment.bytes={128 << 20}", "--config", "file.delete.delay.ms=0")
        # Not by `bench.fresh`, which writes a record: the topic must be empty.
        side.run("create-topics", "compaction", "--delete", *side.no_sync, *configs)
        time.sleep(0.5)
        size = ("--bytes", mb * 1_000_000, "--keys", mb * 1_000)
        side.run("compaction", "compaction", "fill", *size)
        os.sync()
        side.before_memory_peak()
        return side.measured("compaction", "compaction", "clean", *size)

    bench.stop()
    try:
        for side in bench.sides:
            # With the default of 15 s, the measurement would include that much idle time.
            side.settings = ("log.cleaner.backoff.ms=250",)
            side.start()
            if side.side == "kafka":
                compact(side, bench.options.compaction_mb)
        for side in bench.turns():
            bench.record("compaction", side, compact(side, bench.options.compaction_mb))
    finally:
        for side in bench.sides:
            side.settings = ()
        bench.stop()


def restart(bench):
    """kill -9 under load with 1,000 partitions, and a clean stop; time from startup until every partition responds."""
    bench.stop()
    for side in bench.sides:
        try:
            side.start()
            bench.record("create_1000", side, side.run("create-topics", "many", "--partitions", 1000, *side.no_sync))
            side.run("start", "many", "--all-partitions")
            bench.fill(side, "many", bench.options.restart_mb)
            bench.record("loaded_memory", side, side.usage())
            bench.record("disk", side, {"disk_bytes": allocated_bytes(side.directory)})
            # Kafka's restarts take most of a minute, so they are measured once.
            for _ in range(1 if side.side == "kafka" else bench.options.pairs):
                under_load = bench.load.background(
                    "produce", "--bootstrap", side.bootstrap, "--topic", "many", "--seconds", 30)
                time.sleep(1.0)
                side.kill()
                under_load.wait(timeout=120)
                for row in ("restart_crash", "restart_clean"):
                    side.stop()
                    figures = side.start("--all-partitions", topic="many")
                    bench.record(row, side, {**figures, "cpu_s": side.usage()["cpu_s"]})
        finally:
            side.discard()


# The default rows. Those that share one warm Kafka are adjacent.
DEFAULT = (machine, journal_limits, start, mqtt.mqtt_publish, mqtt.mqtt_deliver, fleet.fleet_storm, installed.installed_bulk,
           installed.installed_saturating, installed.installed_keyed, installed.installed_requests, installed.installed_compressed,
           compressed.compressed_catch_up, installed.installed_e2e, installed.produce_sync_many,
           tail, fetch, fetch_shared, tls, deletion, eviction_limit)
# The optional rows of docs/users/benchmarks.md.
MORE = (replication, restart, installed.device_writes, installed.restart_journal, installed.installed_cluster,
        installed.installed_perf_test, compressed.compressed_steady, produce, requests, e2e, e2e_loaded, fetch_cold, logs, packing, sweeps, produce_partitions)
ROWS = {row.__name__: row for row in (*DEFAULT, *MORE, produce_sync, e2e_sync, transactions, compaction, acls, metrics,
                                      cluster, catch_up, scale, *mqtt.ROWS, *fleet.ROWS)}
