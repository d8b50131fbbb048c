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
        """The name that explanations.toml uses."""
        return f"{self.row}.{self.figure}"

    @property
    def higher_is_better(self):
        return self.unit.endswith("/s")


def at_least(ratio):
    return ("ratio", ">=", ratio)


def at_most(ratio):
    return ("ratio", "<=", ratio)


def produce(row, name, rate, cpu=None, p99=None):
    return [
        Line(row, "mb_s", f"{name}: rate", "MB/s", rate),
        Line(row, "broker_cpu_s_gb", f"{name}: CPU", "s/GB", cpu),
        Line(row, "p99_ms", f"{name}: p99", "ms", p99),
        Line(row, "p999_ms", f"{name}: p999", "ms"),
    ]


def fetch(row, name, rate):
    return [
        Line(row, "mb_s", f"{name}: rate", "MB/s", at_least(rate)),
        Line(row, "broker_cpu_s_gb", f"{name}: CPU", "s/GB"),
    ]


def installed(row, rate=None, cpu=None):
    return [
        Line(row, "mb_s", "rate", "MB/s", rate),
        Line(row, "broker_cpu_s_gb", "CPU", "s/GB", cpu),
        Line(row, "p99_ms", "acknowledgement p99", "ms"),
    ]


# load -> lines that compare both brokers with their default settings; the first line is the load's summary
INSTALLED_SECTIONS = {
    "Bulk, 1 KiB records to 8 partitions": installed("installed_bulk", at_least(1)),
    "Keyed, 500 B records to 200 partitions": installed("installed_keyed", at_least(1), at_most(1)),
    "kafka-producer-perf-test, 1 KiB records": installed("installed_perf_test"),
    "5,000 messages a second to 100 partitions": [
        Line("installed_e2e", "p90_ms", "end-to-end p90", "ms", at_most(1.5)),
        Line("installed_e2e", "p50_ms", "end-to-end p50", "ms"),
        Line("installed_e2e", "p99_ms", "end-to-end p99", "ms"),
    ],
}
CLUSTER_LINES = [
    line for load in ("bulk", "keyed") for line in produce(f"installed_cluster_{load}", load, at_least(0.7))[:3]]
RESTART_LINES = [
    Line("restart_journal", "answered_ms", "restart after kill -9, 200 partitions", "ms", ("difference", "<=", 2000)),
    Line("restart_journal", "written_mb", "size of the logs", "MB"),
    Line("restart_journal", "journal_mib", "size of the journal", "MiB"),
]
DEVICE_LINES = [
    Line("device_writes_qos0", "gb_day", "QoS 0", "GB a day", ("value", "<=", 0.8)),
    Line("device_writes_retained", "gb_day", "retained QoS 1 to a stored session", "GB a day", ("value", "<=", 1.5)),
]

# heading -> lines that compare Highwater with Kafka at the same durability
SECTIONS = {
    "Produce": [
        *produce("produce_nosync_1024", "1 KiB records", at_least(3), cpu=at_most(0.3)),
        *produce("produce_nosync_100", "100 B records", at_least(2), p99=at_most(0.5)),
        *produce("produce_zstd", "zstd", at_least(1.5), p99=at_most(0.5)),
        *produce("produce_partitions_1000", "1,000 partitions", at_least(1.5), p99=at_most(0.5)),
        *produce("produce_sync_many", "fsync, 64 producers", at_least(4), p99=at_most(0.33))[:3],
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
        *fetch("fetch_active_1024", "1 KiB, active segment", 1.1),
        *fetch("fetch_sealed_1024", "1 KiB, sealed segments", 1.1),
        *fetch("fetch_active_100", "100 B, active segment", 0.9),
        *fetch("fetch_sealed_100", "100 B, sealed segments", 0.9),
        *fetch("fetch_cold", "1 KiB, from disk", 0.9),
    ],
    "JSON logs from a compressing producer": [
        Line("logs_zstd", "sealed_mb", "zstd: disk, sealed data", "MB", at_most(1)),
        Line("logs_zstd", "directory_mb", "zstd: disk, whole directory", "MB"),
        Line("logs_lz4", "sealed_mb", "lz4: disk, sealed data", "MB", at_most(1)),
        Line("logs_lz4", "directory_mb", "lz4: disk, whole directory", "MB"),
        Line("logs_zstd", "fetched_mb", "zstd: fetched later", "MB", at_most(1.2)),
        Line("logs_lz4", "fetched_mb", "lz4: fetched later", "MB", at_most(1.2)),
        Line("logs_topic_zstd", "fetched_mb", "zstd: fetched later, compression.type=zstd", "MB", at_most(1.1)),
    ],
    "Startup and memory": [
        Line("start", "acknowledged_ms", "start to first acknowledged record", "ms", ("value", "<=", 50)),
        Line("idle_memory", "rss_mib", "idle memory", "MiB", ("value", "<=", 30)),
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
BROKER_LINES = with_headings(INSTALLED_SECTIONS | {"Device writes for one MQTT message a second": DEVICE_LINES} | SECTIONS)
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
