"""The lines of the published tables, with their goals."""

import typing

from storage import PACED_MB_S


class Line(typing.NamedTuple):
    """One figure of one row."""

    row: str
    figure: str
    description: str
    unit: str
    # A subject ("value", or "ratio" or "difference" to the other column), a comparison and a bound.
    goal: tuple | None = None

    @property
    def name(self):
        """Identifies the line."""
        return f"{self.row}.{self.figure}"

    @property
    def higher_is_better(self):
        return self.unit.endswith("/s")


def at_least(ratio):
    return ("ratio", ">=", ratio)


def at_most(ratio):
    return ("ratio", "<=", ratio)


def load(row, name="", rate=None, cpu=None):
    prefix = name and f"{name}: "
    return [Line(row, "mb_s", f"{prefix}rate", "MB/s", rate), Line(row, "broker_cpu_s_gb", f"{prefix}CPU", "s/GB", cpu)]


def produce(row, name="", rate=None, cpu=None, p99=None):
    return [*load(row, name, rate, cpu), Line(row, "p99_ms", f"{name}: p99" if name else "acknowledgement p99", "ms", p99),
            Line(row, "device_gb_gb", f"{name and f'{name}: '}written to the device", "GB/GB")]


def requests(row: str, name: str, rate: tuple | None = None) -> list[Line]:
    return [Line(row, "requests_s", f"{name}: rate", "requests/s", rate), Line(row, "broker_cpu_s_mreq", f"{name}: CPU per request", "µs"),
            Line(row, "p99_ms", f"{name}: p99", "ms")]


def sustained_and_burst(row: str, burst_rate: tuple | None = None, lines=produce, **goals: tuple) -> list[Line]:
    """`goals` are those of the sustained load."""
    return [*lines(f"{row}_sustained", "sustained", **goals), *lines(row, "burst", rate=burst_rate)]


def catch_up(codec):
    row = f"behind_{codec}_8"
    return [
        *load(f"{row}_two", "2 consumers", at_least(0.6), ("value", "<=", 1)),
        Line(f"{row}_written", "mb_s", "the same beside a producer: rate", "MB/s", at_least(0.6)),
        Line(f"{row}_ten", "broker_cpu_s_gb", "10 consumers: CPU", "s/GB", ("value", "<=", 1)),
        Line(f"{row}_java", "mb_s", "Java consumer: rate", "MB/s", at_least(0.9)),
        *(Line(f"behind_{codec}_{count}", "fetched_mb_gb", f"fetched, {count} partitions", "MB/GB", at_most(1.3)) for count in (8, 200)),
    ]


# heading -> lines that compare both brokers with their default settings
INSTALLED_SECTIONS = {
    "Bulk, 1 KiB records to 8 partitions": sustained_and_burst(
        "installed_bulk", rate=at_least(1.15), cpu=at_most(0.5), p99=at_most(1.5), burst_rate=at_least(1.1)),
    "Saturating, 16 connections with 256 KiB batches": sustained_and_burst("installed_saturating", rate=at_least(1)),
    "Keyed, 500 B records to 200 partitions": sustained_and_burst(
        "installed_keyed", rate=at_least(1.6), cpu=at_most(0.6), p99=at_most(1), burst_rate=at_least(1.6)),
    "One record per request, 50 connections": sustained_and_burst(
        "installed_requests", lines=requests, rate=at_least(1.4), burst_rate=at_least(1.4)),
    **{f"JSON logs with {codec}": sustained_and_burst(f"installed_{codec}", rate=at_least(0.7), cpu=at_most(1), burst_rate=at_least(0.7))
       for codec in ("lz4", "zstd")},
    **{f"Catching up on JSON logs with {codec}": catch_up(codec) for codec in ("lz4", "zstd")},
    "5,000 messages a second to 100 partitions": [
        Line("installed_e2e", "p50_ms", "end-to-end p50", "ms"),
        Line("installed_e2e", "p90_ms", "end-to-end p90", "ms", at_most(1.5)),
        Line("installed_e2e", "p99_ms", "end-to-end p99", "ms"),
    ],
    "Startup": [
        Line("start", "acknowledged_ms", "until the first acknowledgement", "ms", ("value", "<=", 50)),
        Line("idle_memory", "rss_mib", "idle memory", "MiB", ("value", "<=", 30)),
    ],
}
# heading -> lines that compare both brokers at the same durability
SECTIONS = {
    "Both fsync, 64 producers": sustained_and_burst("produce_sync_many", rate=at_least(5), p99=at_most(0.5), burst_rate=at_least(5)),
    "Consumers at the tail": [*load("tail_1", "1 consumer"), *load("tail_10", "10 consumers")],
    "Old records from the page cache": [
        *load("fetch_sealed_1024", "1 KiB", at_least(1)),
        *load("fetch_sealed_100", "100 B", at_least(0.8)),
        *load("fetch_shared", "1 KiB, 10 consumers", cpu=at_most(1)),
    ],
    "TLS, 1 KiB records": [*load("tls_produce", "produce", cpu=at_most(0.67)), *load("tls_fetch", "fetch", cpu=at_most(0.67))],
}
DELETION_LINES = [
    Line("deletion", "max_ms", "longest acknowledgement", "ms", ("value", "<=", 200)),
    Line("deletion", "before_max_ms", "longest in the 2 s before the deletion", "ms"),
    Line("deletion", "seconds", "time until the space is free", "s"),
]

# The remaining lines are those of the optional rows.
CLUSTER_LINES = [line for name in ("bulk", "keyed") for line in produce(f"installed_cluster_{name}", name, at_least(0.7))]
RESTART_LINES = [
    Line("restart_journal", "answered_ms", "restart after kill -9, 200 partitions", "ms", ("difference", "<=", 2000)),
    Line("restart_journal", "written_mb", "size of the logs", "MB"),
    Line("restart_journal", "journal_mib", "size of the journal", "MiB"),
]
DEVICE_LINES = [
    Line("device_writes_qos0", "gb_day", "one QoS 0 message a second", "GB a day", ("value", "<=", 0.8)),
    Line("device_writes_retained", "gb_day", "one retained QoS 1 message to a stored session", "GB a day", ("value", "<=", 1.5)),
    Line("memory_card_qos0", "gb_day", "settings for memory cards, ten with QoS 0", "GB a day", ("value", "<=", 0.5)),
    Line("memory_card_retained", "gb_day", "settings for memory cards, ten retained", "GB a day"),
]
MORE_SECTIONS = {
    "kafka-producer-perf-test, as installed": produce("installed_perf_test"),
    "Three minutes of JSON logs at 40 MB/s, as installed": [line for codec in ("lz4", "zstd") for line in (
        Line(f"steady_{codec}", "broker_cpu_s_gb", f"{codec}: CPU, with packing", "s/GB"),
        Line(f"steady_{codec}", "stored_mb_gb", f"{codec}: disk space afterwards", "MB/GB", at_most(1.1)))],
    "Produce": [
        *produce("produce_nosync_1024", "1 KiB records", at_least(3), cpu=at_most(0.3), p99=at_most(1)),
        *produce("produce_nosync_100", "100 B records", at_least(1.3), p99=at_most(1)),
        *produce("produce_zstd", "zstd", at_least(1.5), p99=at_most(1)),
        *produce("produce_partitions_1000", "1,000 partitions", at_least(1.5), p99=at_most(1)),
        Line("requests", "requests_s", "one record per request: rate", "requests/s", at_least(3)),
        Line("requests", "broker_cpu_s_mreq", "one record per request: CPU", "µs", at_most(0.2)),
    ],
    "End-to-end latency": [
        Line("e2e", "p50_ms", "idle broker: p50", "ms", at_most(0.4)),
        Line("e2e", "p99_ms", "idle broker: p99", "ms", at_most(0.2)),
        Line("e2e_loaded", "p99_ms", "with writes and a catch-up reader: p99", "ms", at_most(0.5)),
        Line("e2e_loaded", "reader_mb_s", "rate of that reader", "MB/s"),
    ],
    "Fetch": [
        *load("fetch_active_1024", "1 KiB, active segment", at_least(1)),
        *load("fetch_active_100", "100 B, active segment", at_least(0.8)),
        *load("fetch_cold", "1 KiB, from disk", at_least(0.9)),
    ],
    "JSON logs from a compressing producer": [
        Line("logs_zstd", "sealed_mb", "zstd: disk, sealed data", "MB", at_most(1.1)),
        Line("logs_zstd", "directory_mb", "zstd: disk, whole directory", "MB"),
        Line("logs_lz4", "sealed_mb", "lz4: disk, sealed data", "MB", at_most(1.1)),
        Line("logs_lz4", "directory_mb", "lz4: disk, whole directory", "MB"),
        Line("logs_zstd", "fetched_mb", "zstd: fetched later", "MB", at_most(1.2)),
        Line("logs_lz4", "fetched_mb", "lz4: fetched later", "MB", at_most(1.2)),
        Line("logs_topic_zstd", "fetched_mb", "zstd: fetched later, compression.type=zstd", "MB", at_most(1.1)),
    ],
    "Restart": [
        Line("restart_crash", "answered_ms", "restart after kill -9, 1,000 partitions", "ms", ("value", "<=", 1000)),
        Line("restart_clean", "answered_ms", "clean restart, 1,000 partitions", "ms", ("value", "<=", 300)),
    ],
}

# Lines that compare Highwater with a feature on (the default) and off.
FEATURE_LINES = [
    Line("packing_paced", "p99_ms", f"packing: produce p99 at {PACED_MB_S} MB/s", "ms", at_most(1.1)),
    Line("packing_full", "p99_ms", "packing: produce p99 at full speed", "ms", at_most(1.1)),
    Line("packing_full", "mb_s", "packing: produce rate at full speed", "MB/s"),
    Line("packing_full", "packed_count", "packing: segments packed at full speed", "segments"),
    Line("replication", "replicated_mb", "compressed replication: bytes per follower", "MB"),
    Line("replication", "mb_s", "compressed replication: produce rate", "MB/s", at_least(0.75)),
]


def with_headings(sections):
    return [line._replace(description=f"{heading}, {line.description}") for heading, lines in sections.items() for line in lines]


# All lines, by their columns: "highwater" and "kafka", or "on" and "off".
DEFAULT_LINES = with_headings(INSTALLED_SECTIONS | SECTIONS | {"Topic deletion": DELETION_LINES})
MORE_LINES = with_headings(MORE_SECTIONS | {"Device writes": DEVICE_LINES})
BROKER_LINES = DEFAULT_LINES + MORE_LINES
ON_OFF_LINES = with_headings({"fsync on three nodes": CLUSTER_LINES, "journal": RESTART_LINES}) + FEATURE_LINES

# title, label of the x axis, figure, then the points as (x, label, row)
PLOTS = [
    ("Produce CPU, s/GB", "partitions", "broker_cpu_s_gb", [
        (count, f"{count:,}", "produce_nosync_1024" if count == 8 else f"produce_partitions_{count}")
        for count in (1, 8, 100, 1000)]),
    ("CPU per single-record request, µs", "connections", "broker_cpu_s_mreq", [
        (count, f"{count:,}", "requests" if count == 50 else f"requests_{count}") for count in (1, 8, 50, 200, 1000)]),
    ("Produce CPU, s/GB", "record size", "broker_cpu_s_gb", [
        (size, label, f"produce_nosync_{size}")
        for size, label in ((10, "10 B"), (100, "100 B"), (1024, "1 KiB"), (10240, "10 KiB"), (102400, "100 KiB"))]),
]
