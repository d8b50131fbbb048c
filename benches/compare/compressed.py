"""The rows of a compressed topic with default settings: steady writes with packing, and consumers that catch up."""

import concurrent.futures
import re
import subprocess
import time

import installed
from brokers import Failed, allocated_bytes
from harness import apache_kafka

STEADY_MB_S = 40
CODECS = ("lz4", "zstd")
# Highwater seals an idle segment after a minute, and replaces it with its packed file after another.
SETTLE_SECONDS = 125
LAG_SECONDS = 30


def steady_produce(side, topic, codec, seconds):
    return side.run("produce", topic, *installed.PRODUCER, *installed.LOADS[codec][1], "--warmup", 0,
                    "--seconds", seconds, "--mb-per-second", STEADY_MB_S)


def on_all_sides(bench, work):
    """Calls `work` with each broker at the same time. A paced load leaves enough CPU time for that."""
    with concurrent.futures.ThreadPoolExecutor() as pool:
        return dict(zip(bench.sides, pool.map(work, bench.sides)))


def compressed_steady(bench):
    """CPU and disk space for three minutes of JSON logs at 40 MB/s, with packing until the broker is idle."""
    bench.running()

    def measure(side):
        before = side.usage()["cpu_s"]
        sent_gb = steady_produce(side, row, codec, bench.options.steady_seconds)["total_bytes"] / 1e9
        time.sleep(0 if bench.options.smoke else SETTLE_SECONDS)
        stored = sum(map(allocated_bytes, side.directory.glob(f"data/{row}-*")))
        return {"broker_cpu_s_gb": (side.usage()["cpu_s"] - before) / sent_gb, "stored_mb_gb": stored / 1e6 / sent_gb}

    for codec in CODECS:
        with bench.topic(bench.sides, f"steady_{codec}", sync=None) as row:
            for side, figures in on_all_sides(bench, measure).items():
                bench.record(row, side, figures)


def fetched(side, topic, sent, *arguments):
    """Reads `topic` from the start. `sent` is the producer's report, which gives the size of a record."""
    figures = side.measured("fetch", topic, *arguments)
    if not figures["records"]:
        raise Failed(f"fetched no records from {topic}")
    gb = figures["records"] * sent["total_bytes"] / sent["total_records"] / 1e9
    return {"mb_s": gb * 1e3 / figures["seconds"], "broker_cpu_s_gb": figures["broker_cpu_s"] / gb,
            "fetched_mb_gb": figures["bytes"] / 1e6 / gb}


def java_consumer(side, topic, sent):
    """Runs kafka-consumer-perf-test, and returns its rate without the time for joining the group."""
    command = apache_kafka.java("-Xmx512M", "org.apache.kafka.tools.ConsumerPerformance", "--bootstrap-server", side.bootstrap,
                                "--topic", topic, "--num-records", sent["total_records"], "--timeout", 60_000)
    done = subprocess.run(command, capture_output=True, text=True, timeout=300, check=False)
    # The last columns are fetch.MB.sec, in MiB, and fetch.nMsg.sec.
    found = re.search(r", ([\d.]+), [\d.]+$", done.stdout.strip())
    if done.returncode != 0 or not found:
        raise Failed(f"kafka-consumer-perf-test: {(done.stdout + done.stderr)[-400:]}")
    return {"mb_s": float(found[1]) * 2**20 / 1e6}


def catch_up(bench, codec, partitions):
    row, seconds = f"behind_{codec}_{partitions}", bench.options.seconds
    # The second half may be in Highwater's tail cache.
    repeated = ("--again", "--fraction", 0.5, "--warmup", 0.3, "--seconds", seconds)

    def fill_and_read(side):
        """Reads everything once, as soon as its first record is `LAG_SECONDS` old."""
        sent = steady_produce(side, row, codec, min(LAG_SECONDS, bench.options.steady_seconds))
        return sent, fetched(side, row, sent, "--warmup", 0, "--seconds", 120, "--check")["fetched_mb_gb"]

    with bench.topic(bench.sides, row, sync=None, partitions=partitions):
        sent = {}
        for side, (sent[side], size) in on_all_sides(bench, fill_and_read).items():
            bench.record(row, side, {"fetched_mb_gb": size})
        if partitions != installed.LOADS[codec][0]:
            return
        for side in bench.turns():
            bench.record(f"{row}_two", side, fetched(side, row, sent[side], *repeated, "--consumers", 2))
            bench.record(f"{row}_ten", side, fetched(side, row, sent[side], *repeated, "--consumers", 10, "--stagger"))
            bench.record(f"{row}_java", side, java_consumer(side, row, sent[side]))
        for side in bench.turns():
            with concurrent.futures.ThreadPoolExecutor() as pool:
                writer = pool.submit(steady_produce, side, row, codec, seconds + 2)
                # The generator first compresses its batches.
                time.sleep(1)
                bench.record(f"{row}_written", side, fetched(side, row, sent[side], *repeated, "--consumers", 2))
                writer.result()


def compressed_catch_up(bench):
    """Consumers read 30 s of JSON logs from the start, which were written at 40 MB/s with lz4 and with zstd."""
    bench.running()
    for codec in CODECS:
        for partitions in (8, 200):
            catch_up(bench, codec, partitions)
