"""The rows for compressed producers: bytes on disk and on the network, and the cost of packing segments."""

import contextlib
import re
import subprocess
import time

from brokers import Failed, Highwater, allocated_bytes
from clusters import REPLICATED, HighwaterCluster, all_in_sync, started

PACK_AT_ONCE = ("segment.compression.delay.ms=0",)
PACK_SECONDS_MAX = 60
PACKED_MAGIC = b"HWPACKED"
# A rate at which one core can pack segments as fast as they are sealed.
PACED_MB_S = 50
# row -> the producer's codec, topic settings
LOG_ROWS = {
    "logs_zstd": ("zstd", ()),
    "logs_lz4": ("lz4", ()),
    "logs_topic_zstd": ("zstd", ("compression.type=zstd",)),
}


def first_bytes(segment):
    with open(segment, "rb") as file:
        return file.read(8)


def segments(directory):
    """Returns the segment files of a Highwater partition, oldest first."""
    return sorted(directory.glob("*.msg"), key=lambda path: int(path.stem))


def packed_bytes(directory, record_count):
    """Waits until the sealed segments are packed. Returns their size, scaled to all `record_count` records."""
    deadline = time.monotonic() + PACK_SECONDS_MAX
    while True:
        *sealed, active = segments(directory)
        if not sealed:
            raise Failed("no segment was sealed")
        if all(first_bytes(segment) == PACKED_MAGIC for segment in sealed):
            # A plain segment begins with its start offset (docs/format/record.md).
            sealed_count = int.from_bytes(first_bytes(active), "big")
            return sum(segment.stat().st_size for segment in sealed) * record_count / sealed_count
        if time.monotonic() > deadline:
            raise Failed(f"the sealed segments were not packed within {PACK_SECONDS_MAX} s")
        time.sleep(0.2)


def logs(bench):
    """Bytes on disk for JSON logs sent with zstd and with lz4, and bytes that a consumer fetches later."""
    bench.running()
    for row, (codec, settings) in LOG_ROWS.items():
        for side in bench.sides:
            is_ours = isinstance(side, Highwater)
            with bench.topic([side], row, *settings, *(PACK_AT_ONCE if is_ours else ()), partitions=1):
                sent = bench.fill(side, row, bench.options.logs_mb, "--logs", "--codec", codec)
                directory = side.directory / "data" / f"{row}-0"
                if is_ours:
                    sealed = packed_bytes(directory, sent["total_records"])
                else:
                    sealed = sum(segment.stat().st_size for segment in directory.glob("*.log"))
                whole = allocated_bytes(directory)
                side.clear_tail_cache()
                fetched = side.run("fetch", row, "--warmup", 0, "--seconds", 120, "--check")
                if fetched["total_records"] < sent["total_records"]:
                    raise Failed(f"fetched {fetched['total_records']} of {sent['total_records']} records")
                bench.record(row, side, {"sealed_mb": sealed / 1e6, "directory_mb": whole / 1e6,
                                         "fetched_mb": fetched["total_bytes"] / 1e6})


def packing(bench):
    """Produce p99 of zstd JSON logs while sealed segments are packed, and with packing off. Highwater only."""
    side = bench.sides[0]
    bench.running([side])
    cases = {"on": PACK_AT_ONCE, "off": ("segment.compression=none",)}
    for row, pace in (("packing_paced", ("--mb-per-second", PACED_MB_S)), ("packing_full", ())):
        for case in bench.turns(list(cases)):
            # With one partition, the first segment is sealed within the warm-up.
            with bench.topic([side], row, *cases[case], partitions=1 if pace else 8):
                figures = bench.produce(side, row, "--logs", "--codec", "zstd", *pace, warmup=1.5)
                packed_count = 0
                for segment in side.directory.glob(f"data/{row}-*/*.msg"):
                    with contextlib.suppress(FileNotFoundError):
                        packed_count += first_bytes(segment) == PACKED_MAGIC
                # At full speed the packer may fall behind. The page shows the count.
                if (case == "on") != (packed_count > 0) and (pace or case == "off"):
                    raise Failed(f"{packed_count} segments were packed with packing {case}")
                bench.record(row, case, {**figures, "packed_count": packed_count})


def peer_bytes(cluster):
    """Returns the bytes that the open connections between the brokers have carried, in both directions."""
    ports = " or ".join(f"sport = :{port}" for port in cluster.peer_ports)
    sockets = subprocess.run(["ss", "-Htin", ports], capture_output=True, text=True, check=True).stdout
    return sum(int(count) for count in re.findall(r"bytes_(?:acked|received):(\d+)", sockets))


def replication(bench):
    """Bytes sent to each follower for zstd JSON logs, by default and with peer.compression=none. Highwater only."""
    for case, settings in bench.turns([("on", ()), ("off", ("peer.compression=none",))]):
        cluster = HighwaterCluster(bench, "replication", settings)
        with started(cluster):
            cluster.run("create-topics", "logs", *REPLICATED, *cluster.no_sync)
            cluster.run("start", "logs", "--all-partitions")
            cluster.seconds_until(all_in_sync, limit=60)
            before = peer_bytes(cluster)
            figures = cluster.measured("produce", "logs", "--logs", "--codec", "zstd", "--acks", "all", "--warmup", 0,
                                       "--seconds", 120, "--bytes", bench.options.logs_mb * 1_000_000)
            bench.record("replication", case, {**figures, "replicated_mb": (peer_bytes(cluster) - before) / 2 / 1e6})
