"""Local three-broker clusters and the benchmark rows that compare them."""

import concurrent.futures
import contextlib
import json
import os
import shutil
import subprocess
import sys
import time

from brokers import DELETE_SECONDS_MAX, PROMPT_DELETION, Failed, Highwater, freed_bytes
from harness import apache_kafka, broker
from harness.ports import reserve_ports
from harness.process import Process
from kafka import JVM_FLAGS

# Kafka counts as warm when its last bursts differ by less than this from each other.
FLAT = 0.15
WARM_SECONDS_MAX = 180
WARM_E2E_SECONDS = 40

REPLICATED = ("--replicas", 3, "--config", "min.insync.replicas=2")

# One record every 10 ms to each of three leaders, for 2 s.
PROBE = ("--acks", "all", "--connections", 3, "--batch-bytes", 0, "--record-bytes", 100, "--mb-per-second", 0.03,
         "--warmup", 0, "--seconds", 2)
# Longer than ext4's commit interval, after which it discards freed blocks.
QUIET_SECONDS = 6


class Cluster:
    """Base class of both clusters. Its files are in the directory `name` of the run."""

    def __init__(self, bench, name):
        self.bench, self.load, self.directory = bench, bench.load, bench.directory / name
        # node id -> its process
        self.nodes = {}

    @property
    def pids(self) -> list[int]:
        return [node.pid for node in self.nodes.values()]

    def configure(self) -> list[Process]:
        """Returns the nodes, which are ready to be spawned, and sets `bootstrap`."""
        raise NotImplementedError

    def start(self) -> None:
        self.directory.mkdir()
        self.nodes = dict(enumerate(map(self.bench.add, self.configure()), 1))
        for node in self.nodes.values():
            node.spawn()
        for node in self.nodes.values():
            node.await_start()

    def usage(self):
        """Returns the total CPU seconds of all nodes and the memory of the largest."""
        each = [self.load("usage", pid) for pid in self.pids]
        return {"cpu_s": sum(one["cpu_s"] for one in each),
                "anon_mib": max(one["anon_mib"] for one in each)}

    def run(self, load, topic, *arguments, **options):
        target = ("--bootstrap", self.bootstrap, "--topic", topic)
        return self.load(load, *target, *arguments, **options)

    def measured(self, load, topic, *arguments, **options):
        pids = [part for pid in self.pids for part in ("--broker-pid", pid)]
        return self.run(load, topic, *pids, *arguments, **options)

    def discard(self) -> None:
        """Kills the nodes and removes their data."""
        for node in self.nodes.values():
            if node.is_alive():
                node.kill()
        shutil.rmtree(self.directory, ignore_errors=True)


class HighwaterCluster(Cluster):
    """Highwater brokers with their defaults, except for `settings` (KEY=VALUE)."""

    side = "highwater"
    no_sync = ("--config", "durability=replicated")
    sync = ("--config", "durability=fsync")

    def __init__(self, bench, name, settings=(), binary=None, count=3, listeners=("kafka",)):
        super().__init__(bench, name)
        self.binary = binary or bench.options.highwater
        self.settings, self.listeners = apache_kafka.parse_settings(settings), listeners
        self.peer_ports = reserve_ports(count)

    def configure(self) -> list[Process]:
        nodes = [broker.Broker(self.binary, self.directory / str(node), self.listeners, flags, self.settings)
                 for node, flags in enumerate(broker.cluster_flags(self.directory, self.peer_ports), 1)]
        self.bootstrap = nodes[0].addresses["kafka"]
        return nodes

    def status(self):
        """Returns the output of `cluster status`, or None while there is no controller."""
        everybody = ",".join(node.bootstrap for node in self.nodes.values())
        command = [self.binary, "cluster", "status", "-o", "json", "-b", everybody]
        done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=60)
        return status if (status := json.loads(done.stdout or "{}")).get("controller") else None

    def leaders(self, node):
        """Returns the leader ids in `node`'s metadata (-1 for a leaderless partition), or None without a
        response."""
        command = ["kcat", "-L", "-J", "-b", self.nodes[node].bootstrap]
        done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=60)
        if done.returncode != 0:
            return None
        return {one["leader"] for topic in json.loads(done.stdout)["topics"] for one in topic["partitions"]}

    def seconds_until(self, holds, limit=900, ask=None):
        """Returns the seconds until `holds` is true for the cluster status, or for the result of `ask`."""
        begun = time.monotonic()
        while time.monotonic() - begun < limit:
            status = (ask or self.status)()
            if status and holds(status):
                return time.monotonic() - begun
            time.sleep(0.02)
        raise Failed(f"not within {limit} s: {status}")


class KafkaCluster(Cluster):
    """Three Apache Kafka nodes, each controller and broker, with their defaults and 1 GiB heaps."""

    side = "kafka"
    no_sync = ()
    sync = ("--config", "flush.messages=1")

    def configure(self) -> list[Process]:
        ports = [reserve_ports(2) for _ in range(3)]
        nodes = [apache_kafka.Node(self.directory / str(node), {}, ports, node, JVM_FLAGS) for node in (1, 2, 3)]
        for node in nodes:
            node.format()
        self.bootstrap = nodes[0].bootstrap
        return nodes


def await_three(side):
    """Waits until a topic with replication factor 3 can be created."""
    deadline = time.monotonic() + 120
    while True:
        try:
            return side.run("create-topics", "first", "--replicas", 3)
        except Failed:
            if time.monotonic() > deadline or not all(node.is_alive() for node in side.nodes.values()):
                raise
            time.sleep(0.2)


@contextlib.contextmanager
def started(side):
    """Runs the cluster, and removes its data afterwards."""
    try:
        side.start()
        await_three(side)
        yield side
    finally:
        side.discard()
        os.sync()


def warm_up(side):
    """Runs bursts until the CPU cost of the last three is stable; three JVMs on two cores warm up slowly."""
    begun, costs = time.monotonic(), []
    while time.monotonic() - begun < WARM_SECONDS_MAX:
        figures = side.measured("produce", "warm", "--partitions", 8, *REPLICATED, *side.no_sync, "--acks",
                                "all", "--warmup", 0, "--seconds", 4, "--bytes", 1_000_000_000)
        costs.append(figures["broker_cpu_s_gb"])
        last = costs[-3:]
        if len(last) == 3 and max(last) < (1 + FLAT) * min(last):
            break
    print(f"   warm {side.side}: CPU s/GB {costs}", file=sys.stderr, flush=True)
    side.run("create-topics", "warm", "--delete")
    # Single records and a waiting consumer take other paths than bursts do.
    side.run("create-topics", "warm-e2e", *REPLICATED, *side.no_sync)
    side.measured("e2e", "warm-e2e", "--warmup", 0, "--seconds", WARM_E2E_SECONDS, "--acks", "all", "--rate", 100)


def cluster(bench):
    """Three brokers, three replicas, acks=all: MB/s, CPU of all brokers, latency.

    The clusters run sequentially, because the other side's idle nodes would affect the measurement.
    """
    bench.stop()
    sides = [HighwaterCluster(bench, "highwater-3")]
    if bench.options.kafka:
        sides.append(KafkaCluster(bench, "kafka-3"))
    for side in sides:
        with started(side):
            if not bench.options.smoke:
                warm_up(side)
            for turn in range(bench.options.pairs):
                for words, configs in (("nosync", side.no_sync), ("sync", side.sync)):
                    measure(bench, side, words, turn, REPLICATED + configs)


def measure(bench, side, words, turn, configs):
    topic = f"produce-{words}-{turn}"
    figures = side.measured(
        "produce", topic, "--partitions", 8, *configs, "--acks", "all", "--warmup", 0.5,
        "--seconds", bench.options.seconds, "--bytes", bench.options.burst_mb * 1_000_000)
    bench.record(f"cluster_{words}", side, figures)
    side.run("create-topics", topic, "--delete")
    topic = f"e2e-{words}-{turn}"
    side.run("create-topics", topic, *configs)
    figures = side.measured("e2e", topic, "--warmup", 2, "--seconds", 5, "--acks", "all", "--rate", 200)
    bench.record(f"cluster_e2e_{words}", side, figures)


def all_in_sync(status):
    parts = status["partitions"]
    return parts["without_leader"]["count"] == 0 and parts["under_replicated"]["count"] == 0


def catch_up(bench):
    """Time from startup until a follower that lags by --behind-mb rejoins the ISR. Highwater only."""
    bench.stop()
    side = HighwaterCluster(bench, "behind")
    with started(side):
        side.run("create-topics", "behind", "--partitions", 8, *REPLICATED, *side.no_sync)
        side.seconds_until(all_in_sync)
        side.nodes[3].stop()
        missed = bench.options.behind_mb * 1_000_000
        figures = side.run("produce", "behind", "--acks", "all", "--warmup", 0, "--seconds", 600,
                           "--bytes", missed)
        side.nodes[3].spawn()
        seconds = side.seconds_until(all_in_sync)
        bench.record("catch_up", side, {"seconds": seconds, "mb_s": missed / 1e6 / seconds,
                                        "produced_mb_s": figures["mb_s"]})


def scale(bench):
    """1,000 and 10,000 partitions on three brokers: creation, memory, controller failover. Highwater only."""
    bench.stop()
    for count in (1_000, 10_000):
        side = HighwaterCluster(bench, f"many-{count}")
        with started(side):
            side.seconds_until(all_in_sync)
            before = side.usage()
            figures = side.run("create-topics", "many", "--partitions", count, *REPLICATED)
            settled = side.seconds_until(all_in_sync)
            after = side.usage()
            old = side.status()["controller"]
            side.nodes[old].kill()
            # Not by `cluster status`: that waits two seconds when it cannot reach a broker.
            failover = side.seconds_until(lambda leaders: leaders.isdisjoint({old, -1}),
                                          ask=lambda: side.leaders(old % 3 + 1))
            bench.record(f"scale_{count}", side, {
                "partitions_s": count / (figures["answered_ms"] / 1e3), "in_sync_s": settled,
                "anon_mib": after["anon_mib"],
                "kib_each": (after["anon_mib"] - before["anon_mib"]) * 1024 / count,
                "cpu_s": after["cpu_s"] - before["cpu_s"], "failover_s": failover})


def delete_beside_probes(side, size):
    """Deletes the topic `large`, and produces to `probe` until `size` bytes are free again."""
    with concurrent.futures.ThreadPoolExecutor(DELETE_SECONDS_MAX) as pool:
        # The generator runs for a fixed time, so a new one starts every second. They overlap, and miss no stall.
        probes, freed = [pool.submit(side.run, "produce", "probe", *PROBE)], []
        deleted = pool.submit(lambda: (time.sleep(0.5), side.run("delete-topic", "large")))
        while sum(freed) < 0.9 * size or any(freed[-QUIET_SECONDS:]):
            if len(freed) > DELETE_SECONDS_MAX:
                raise deleted.exception() or Failed(f"{sum(freed)} of {size} bytes were freed in {DELETE_SECONDS_MAX} s")
            freed.append(freed_bytes(side.directory, lambda: time.sleep(1)))
            probes.append(pool.submit(side.run, "produce", "probe", *PROBE))
        deleted.result()
        return {"max_ms": max(probe.result()["max_ms"] for probe in probes), "seconds": len(freed) - QUIET_SECONDS}


def deletion(bench):
    """Three nodes on one disk delete 3 GiB each: the longest acknowledgement on another topic. Highwater only."""
    bench.stop()
    size = bench.options.deletion_mib << 20
    for build in bench.turns([side for side in bench.sides if isinstance(side, Highwater)]):
        with started(HighwaterCluster(bench, "deletion", [PROMPT_DELETION], build.binary)) as side:
            for topic, configs in (("large", side.no_sync), ("probe", ())):
                side.run("create-topics", topic, "--partitions", 3, *REPLICATED, *configs)
                side.run("start", topic, "--all-partitions")
            side.seconds_until(all_in_sync, limit=60)
            side.run("produce", "large", "--acks", "all", "--connections", 3, "--warmup", 0, "--seconds", 300, "--bytes", size)
            os.sync()
            # The first probe is a warm-up.
            _, before = (side.run("produce", "probe", *PROBE)["max_ms"] for _ in range(2))
            bench.record("deletion", build, {**delete_beside_probes(side, 3 * size), "before_max_ms": before})
