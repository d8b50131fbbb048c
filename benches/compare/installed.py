"""The rows in which brokers and topics have their default settings: Highwater fsyncs every record, and Kafka none."""

import concurrent.futures
import contextlib
import os
import re
import shutil
import subprocess
import sys
import time

from brokers import Failed, Highwater, allocated_bytes, with_device_writes
from clusters import FLAT, REPLICATED, HighwaterCluster, all_in_sync, started
from harness import apache_kafka
from harness.loop_device import LoopDevice
from journal_limits import SHAPES, through_journal
from mqtt import MqttHighwater

# The defaults of Kafka's Java producer.
PRODUCER = ("--acks", "all", "--idempotent")
# name -> partitions, arguments of the generator. A keyed batch has four records.
LOADS = {
    "bulk": (8, ("--batch-bytes", 16384)),
    "keyed": (200, ("--record-bytes", 500, "--batch-bytes", 2200, "--keyed", 50)),
    "saturating": (8, ("--batch-bytes", 256 << 10, "--connections", 16)),
    "requests": (8, ("--record-bytes", 100, "--batch-bytes", 0, "--connections", 50, "--in-flight", 1)),
    "many": (32, ("--batch-bytes", 16384, "--connections", 64, "--in-flight", 1)),
    # The Java producer's batch.size of 16 KiB counts compressed bytes, with a margin of 5 %.
    "lz4": (8, ("--logs", "--codec", "lz4", "--batch-bytes", 63 << 10)),
    "zstd": (8, ("--logs", "--codec", "zstd", "--batch-bytes", 104 << 10)),
}
# row -> messages a second, arguments of the generator
DEVICE_LOADS = {
    "device_writes_qos0": (1, ()),
    "device_writes_retained": (1, ("--retained",)),
    "memory_card_qos0": (10, ("--payload-bytes", 150)),
    "memory_card_retained": (10, ("--payload-bytes", 150, "--retained")),
}
# As in docs/operators/memory-cards.md.
MEMORY_CARD_COMMANDS = ["config set durability=replicated log.flush.interval.ms=60s log.flush.offset.checkpoint.interval.ms=1h",
                        *(f"topic alter {name} -c durability=replicated" for name in ("__mqtt_sessions", "__mqtt_retained"))]
E2E_PARTITIONS = 100
# Kafka serves a connection's requests one at a time, and cannot keep up with a request for each message on two cores.
E2E_LOAD = ("--rate", 5000, "--per-request", 5)

# A load that is limited by size writes this many times the largest journal, so that it includes reclaiming the journal.
WARM_WRAPS, SLOW_LOAD_WRAPS, RESTART_WRAPS = 4, 3, 2
BURST_SECONDS_MAX = 20
# The share of the free disk space that a sustained load may fill. The rest is for framing and packed copies.
DISK_SHARE_MAX = 0.8
# Kafka's latency settles later than its CPU cost.
WARM_PASSES, E2E_WARM_PASSES = range(4, 9), range(8, 11)
WARM_PASS_SECONDS = 3


def journal_bytes(bench, wraps):
    return wraps * bench.options.journal_mib << 20


def burst(side, topic, load, size, seconds=BURST_SECONDS_MAX):
    return side.measured("produce", topic, *PRODUCER, *LOADS[load][1], "--warmup", 0, "--seconds", seconds, "--bytes", size,
                         limit=seconds + 600)


def warm_up(bench, side, run, passes=WARM_PASSES):
    """Calls `run` with a duration: once to grow Highwater's journal, and on Kafka until its CPU cost is stable."""
    costs = []
    while not bench.options.smoke and len(costs) < passes[-1]:
        costs.append(run(WARM_PASS_SECONDS)["broker_cpu_s_mrec"])
        if side.side != "kafka" or len(costs) in passes and max(costs[-3:]) < (1 + FLAT) * min(costs[-3:]):
            break
    print(f"   warm {side.side}: CPU s/M records {costs}", file=sys.stderr, flush=True)


def sustained(bench, side, topic: str, load: str) -> dict[str, float]:
    """Fails rather than report a load that the disk's size has cut short."""
    size = int(shutil.disk_usage(bench.directory).free * DISK_SHARE_MAX)
    figures = burst(side, topic, load, size, bench.options.sustained_seconds)
    if figures["seconds"] < bench.options.sustained_seconds and figures["total_bytes"] >= size:
        raise Failed(f"{side.side} wrote {size / 1e9:.1f} GB in {figures['seconds']} s, and the disk has no room for more; "
                     "use a larger one with --dir, or lower --sustained-seconds")
    return figures


def burst_and_sustained(bench, row, load, sync=None):
    """Measures bursts of `load` in turns as `row`, and then the sustained load as `row`_sustained. Each has a new topic."""
    bench.running()

    def topic(side):
        return bench.topic([side], row, sync=sync, partitions=LOADS[load][0])

    for side in bench.sides:
        with topic(side):
            warm_up(bench, side, lambda seconds: burst(side, row, load, journal_bytes(bench, WARM_WRAPS), seconds))
    for side in bench.turns():
        with topic(side):
            bench.record(row, side, with_device_writes(
                bench.directory, lambda: burst(side, row, load, bench.options.burst_mb * 1_000_000, bench.options.seconds)))
        if side.side == "kafka" and load in SHAPES:
            through_journal(bench, load)
    for side in bench.turns() if bench.options.sustained_seconds else ():
        with topic(side):
            bench.record(f"{row}_sustained", side, with_device_writes(bench.directory, lambda: sustained(bench, side, row, load)))


def installed_bulk(bench):
    """Default settings: 8 partitions, 1 KiB records, one 16 KiB batch per request."""
    burst_and_sustained(bench, "installed_bulk", "bulk")


def installed_saturating(bench):
    """Default settings: the bulk load from 16 connections, in batches of 256 KiB."""
    burst_and_sustained(bench, "installed_saturating", "saturating")


def installed_keyed(bench):
    """Default settings: 200 partitions, keyed 500 B records, 50 batches of 2 KiB per request."""
    burst_and_sustained(bench, "installed_keyed", "keyed")


def installed_requests(bench) -> None:
    """Default settings: one 100 B record per request, 50 connections with one request in flight each."""
    burst_and_sustained(bench, "installed_requests", "requests")


def installed_compressed(bench):
    """Default settings: the bulk load with JSON logs, in batches of 16 KiB after compression with lz4 and zstd."""
    for codec in ("lz4", "zstd"):
        burst_and_sustained(bench, f"installed_{codec}", codec)


def produce_sync_many(bench):
    """Both brokers fsync before the acknowledgement: 64 producers with one request each, 32 partitions."""
    burst_and_sustained(bench, "produce_sync_many", "many", sync=True)


def latency(side, topic, seconds):
    return side.measured("e2e", topic, *PRODUCER, *E2E_LOAD, "--warmup", seconds / 5, "--seconds", seconds)


def installed_e2e(bench):
    """Default settings: end-to-end latency at 5,000 messages a second over 100 partitions."""
    bench.running()
    with bench.topic(bench.sides, "installed_e2e", sync=None, partitions=E2E_PARTITIONS) as row:
        for side in bench.sides:
            warm_up(bench, side, lambda seconds: latency(side, row, seconds), E2E_WARM_PASSES)
        for side in bench.turns():
            os.sync()
            bench.record(row, side, latency(side, row, bench.options.seconds * 5 / 3))


def installed_perf_test(bench):
    """Default settings: kafka-producer-perf-test sends 1 KiB records to 8 partitions."""
    bench.running()
    size = journal_bytes(bench, SLOW_LOAD_WRAPS)
    for side in bench.turns():
        with bench.topic([side], "installed_perf_test", sync=None) as row:
            # The heap size of kafka-producer-perf-test.sh.
            command = apache_kafka.java(
                "-Xmx512M", "org.apache.kafka.tools.ProducerPerformance", "--bootstrap-server", side.bootstrap,
                "--topic", row, "--num-records", size // 1024, "--record-size", 1024, "--throughput", -1)
            before = side.usage()["cpu_s"]
            done = subprocess.run(command, capture_output=True, text=True, timeout=300, check=False)
            total = re.search(rf"^{size // 1024} records sent, ([\d.]+) records/sec.* (\d+) ms 99th", done.stdout, re.M)
            if done.returncode != 0 or not total:
                raise Failed(f"kafka-producer-perf-test: {(done.stdout + done.stderr)[-400:]}")
            bench.record(row, side, {"mb_s": round(float(total[1]) * 1024 / 1e6, 1), "p99_ms": int(total[2]),
                                     "broker_cpu_s_gb": round((side.usage()["cpu_s"] - before) / size * 1e9, 3)})


def installed_cluster(bench):
    """The bulk and keyed loads on three brokers, by default and with durability=replicated. Highwater only."""
    bench.stop()
    size = journal_bytes(bench, SLOW_LOAD_WRAPS)
    for load in ("bulk", "keyed"):
        cluster = HighwaterCluster(bench, "installed-3")
        with started(cluster):
            for case, configs in (("on", ()), ("off", cluster.no_sync)):
                cluster.run("create-topics", case, "--partitions", LOADS[load][0], *REPLICATED, *configs)
                cluster.seconds_until(all_in_sync, limit=60)
                warm_up(bench, cluster, lambda seconds: burst(cluster, case, load, journal_bytes(bench, 1), seconds))
            for case in bench.turns(["on", "off"]):
                os.sync()
                bench.record(f"installed_cluster_{load}", case, burst(cluster, case, load, size))


def kill_under_load(bench, side, topic):
    """Kills the broker during the keyed load, once the journal has wrapped. Returns the sizes of its files."""
    data, deadline = side.directory / "data", time.monotonic() + BURST_SECONDS_MAX
    with bench.load.background("produce", "--bootstrap", side.bootstrap, "--topic", topic, *PRODUCER, *LOADS["keyed"][1],
                               "--seconds", 2 * BURST_SECONDS_MAX) as load:
        written = 0
        while written < journal_bytes(bench, RESTART_WRAPS) and time.monotonic() < deadline:
            time.sleep(0.2)
            written = sum(segment.stat().st_size for segment in data.glob(f"{topic}-*/*.msg"))
            if load.poll() is not None:
                raise Failed("the load ended before the broker was killed")
        side.kill()
    return {"written_mb": written / 1e6, "journal_mib": allocated_bytes(data / "journal") / (1 << 20)}


def restart_journal(bench):
    """Restart after kill -9 under the keyed load, by default and with journal.bytes=0. Highwater only."""
    bench.stop()
    side = Highwater(bench, "restart-journal")
    for case, side.settings in bench.turns([("on", ()), ("off", ("journal.bytes=0",))]):
        try:
            side.start()
            bench.fresh(side, "keyed", partitions=LOADS["keyed"][0])
            sizes = kill_under_load(bench, side, "keyed")
            bench.record("restart_journal", case, side.start("--all-partitions", topic="keyed") | sizes)
        finally:
            side.discard()
            os.sync()


def device_writes(bench):
    """Bytes a day that a few MQTT messages a second write to an ext4 device. Highwater only; needs root."""
    bench.stop()
    seconds = bench.options.device_seconds
    # The journal files are filled with zeros only once, in the first minutes.
    warmup = seconds * 6 // 5
    with contextlib.ExitStack() as stack:
        pool, devices, loads = stack.enter_context(concurrent.futures.ThreadPoolExecutor()), {}, []
        for row, (rate, arguments) in DEVICE_LOADS.items():
            devices[row] = stack.enter_context(LoopDevice(bench.directory / row))
            side = MqttHighwater(bench, f"{row}/broker")
            # The broker's own log stays off the device.
            (devices[row].path / "data").mkdir()
            (side.directory / "data").symlink_to(devices[row].path / "data")
            stack.callback(side.discard)
            side.start()
            if row.startswith("memory_card"):
                for command in MEMORY_CARD_COMMANDS:
                    time.sleep(0.5)
                    subprocess.run([side.binary, *command.split(), "-b", side.bootstrap], check=True, capture_output=True)
            loads.append(pool.submit(bench.load, "mqtt", "sensor", "--mqtt", side.mqtt, *arguments,
                                     "--rate", rate, "--messages", rate * (warmup + seconds + 8), limit=3 * seconds + 60))
        time.sleep(warmup)
        # What the startup wrote must not be written back during the measurement.
        subprocess.run(["sync", "--file-system", *(device.path for device in devices.values())], check=True)
        before = {row: device.written_bytes() for row, device in devices.items()}
        time.sleep(seconds)
        written = {row: device.written_bytes() - before[row] for row, device in devices.items()}
        for row, load in zip(devices, loads):
            load.result()
            bench.record(row, "highwater", {"gb_day": round(written[row] / seconds * 86_400 / 1e9, 3), "seconds": seconds})
