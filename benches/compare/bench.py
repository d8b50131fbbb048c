"""The state of a run: both brokers, their warm-up and the measurements so far."""

import contextlib
import os
import pathlib
import sys
import time

from brokers import Baseline, Highwater, Load
from clusters import FLAT
from harness.process import Process, run
from kafka import Kafka

# Parameters of the produce rows, as documented in docs/contributors/benchmarking.md.
PARTITIONS = 8
CONNECTIONS = 4
IN_FLIGHT = 5
WARMUP_SECONDS = 0.5

# The cost falls in steps, so it can look stable before it is: on two cores, until about the sixth pass.
WARM_PASSES_MIN = 8
WARM_SECONDS_MAX = 120

# The figures that a run prints after each measurement.
SHOWN = {"mb_s", "broker_cpu_s_mreq", "p90_ms", "max_ms", "gb_day", "journal_mib", "written_mb",
         "records_s", "requests_s", "broker_cpu_s_gb", "broker_cpu_s_mrec", "p50_ms",
         "p99_ms", "p999_ms", "late_p99_ms", "rss_mib", "cpu_s", "acknowledged_ms", "answered_ms",
         "disk_bytes", "partitions_s", "seconds", "in_sync_s", "anon_mib", "kib_each", "failover_s",
         "messages_s", "lost", "generator_cpu_s_mrec", "connected_kib", "subscribed_kib",
         "transactions_s", "retries", "broker_cpu_us", "broker_cpu_s", "extra_anon_mib", "restart_s",
         "sealed_mb", "directory_mb", "fetched_mb", "packed_count", "replicated_mb", "reader_mb_s",
         "device_gb_gb", "stored_mb_gb", "fetched_mb_gb", "cpu_ms", "max_cpu_ms", "volumes", "refusals", "peak_mib", "failed", "copies", "again_written_mb"}


class Bench:
    """Holds both brokers and the measurements so far."""

    def __init__(self, options, launcher, directory):
        self.options = options
        self.launcher = launcher
        self.directory = directory
        self.load = Load(options.load)
        # The additional environment of all brokers.
        self.variables = {}
        if options.slow_fsync:
            library = launcher.directory.resolve() / "slow_fsync.so"
            run("cc", "-std=c23", "-O2", "-shared", "-fPIC", "-o", library, pathlib.Path(__file__).with_name("slow_fsync.c"))
            self.variables["LD_PRELOAD"] = str(library)
        self.sides = [Highwater(self, "highwater")]
        if options.baseline:
            self.sides.append(Baseline(self, "baseline", options.baseline))
        elif options.kafka:
            self.sides.append(Kafka(self, "kafka"))
        self.measurements = []

    def add(self, process: Process) -> Process:
        """Gives the process of a broker the environment of this run, and makes it end with the run."""
        process.variables |= self.variables
        return self.launcher.add(process)

    def record(self, row, side, figures):
        """`side` is a broker, or the name of a column."""
        name = getattr(side, "side", side)
        figures = {key: round(value, 6) if isinstance(value, float) else value for key, value in figures.items()}
        self.measurements.append({"row": row, "side": name, **figures})
        shown = {key: value for key, value in figures.items() if key in SHOWN or name == "machine"}
        print(f"   {row} {name}: {shown}", file=sys.stderr, flush=True)

    def turns(self, cases=None):
        """The brokers, or other `cases`, in the order A B, B A, A B and so on."""
        cases = cases or self.sides
        for pair in range(self.options.pairs):
            yield from reversed(cases) if pair % 2 else cases

    def stop(self):
        for side in self.sides:
            side.discard()

    def recover(self):
        """After a failed row: prints the end of Highwater's log, and lets the next row start a new broker."""
        ours = self.sides[0]
        if ours.process:
            print(ours.process.tail(), file=sys.stderr, flush=True)
        ours.discard()

    def running(self, sides=None):
        """Makes sure that both brokers, or `sides`, run and are warm."""
        for side in sides or self.sides:
            if not side.is_alive():
                side.discard()
                side.start()
            if not side.is_warm:
                self.warm_up(side)
                side.is_warm = True

    def warm_up(self, side):
        """Runs each kind of load; on Kafka, again and again until the CPU cost of three passes is stable."""
        begun, costs = time.monotonic(), []
        while time.monotonic() - begun < WARM_SECONDS_MAX and not self.options.smoke:
            # Kafka starts removing deleted topics only 30 s after its start, so the passes do not wait for that.
            self.fresh(side, "warm", side.no_sync)
            for load in (("--record-bytes", 100), ("--codec", "zstd"), ("--record-bytes", 1024)):
                figures = self.produce(side, "warm", *load, seconds=1, warmup=0)
            costs.append(figures["broker_cpu_s_gb"])
            side.measured("fetch", "warm", "--again", "--warmup", 0, "--seconds", 1)
            self.requests(side, "warm", seconds=1.5)
            self.fresh(side, "warm", side.sync)
            self.produce(side, "warm", "--acks", "all", "--batch-bytes", 16384, seconds=0.7, warmup=0)
            self.fresh(side, "warm", side.no_sync, partitions=1)
            side.measured("e2e", "warm", "--warmup", 0, "--seconds", 2, "--rate", 2000)
            is_flat = len(costs) >= WARM_PASSES_MIN and max(costs[-3:]) < (1 + FLAT) * min(costs[-3:])
            if is_flat or side.side != "kafka":
                break
        print(f"   warm {side.side}: CPU s/GB {costs}", file=sys.stderr, flush=True)
        side.delete("warm")

    def produce(self, side, topic, *more, seconds=None, warmup=WARMUP_SECONDS, connections=CONNECTIONS,
                in_flight=IN_FLIGHT):
        """One burst, bounded in time and bytes; by default of 1 KiB records in 64 KiB batches."""
        return side.measured(
            "produce", topic, "--warmup", warmup, "--seconds", seconds or self.options.seconds,
            "--bytes", self.options.burst_mb * 1_000_000, "--connections", connections, "--in-flight", in_flight, *more)

    def requests(self, side, topic, connections=50, seconds=None):
        """One burst with one 100 B record per request, and one request in flight per connection."""
        return self.produce(side, topic, "--batch-bytes", 0, "--record-bytes", 100, seconds=seconds,
                            connections=connections, in_flight=1)

    def fill(self, side, topic, mb, *more):
        """Writes `mb` MB of values, and waits until they are on disk."""
        figures = side.run("produce", topic, "--warmup", 0, "--seconds", 300, "--bytes", int(mb * 1e6), *more)
        os.sync()
        return figures

    def fresh(self, side, topic, configs=(), partitions=PARTITIONS):
        """Recreates the topic, writes one record and waits until all partitions respond."""
        side.run("create-topics", topic, "--delete", "--partitions", partitions, *configs)
        side.run("start", topic, "--all-partitions")

    @contextlib.contextmanager
    def topic(self, sides, name, *settings, sync=False, partitions=PARTITIONS):
        """Creates the topic on `sides`, with `settings` as KEY=VALUE. Deletes it afterwards, so that its
        write-back does not disturb the next measurement. With `sync=None`, it has each broker's default durability."""
        configs = [part for setting in settings for part in ("--config", setting)]
        try:
            for side in sides:
                durability = {True: side.sync, False: side.no_sync, None: ()}[sync]
                self.fresh(side, name, (*durability, *configs), partitions)
            yield name
        finally:
            for side in sides:
                side.delete(name)
