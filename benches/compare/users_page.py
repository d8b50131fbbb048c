"""The pages for users: docs/users/benchmarks.md for the default rows, and benchmarks/more.md."""

import statistics

import goals
from table import both, cell, cells, comparison, mqtt_publish_table, number, origin, render, run_of, run_table, values


def line_table(result, heading, lines, columns, compute):
    """One table, of which `compute` returns the `columns` for a line and its two lists of values."""
    rows = [[f"{line.description}, {line.unit}", *compute(line, *both(result, line))] for line in lines if any(both(result, line))]
    return ["", f"**{heading}** ({origin(result, {line.row for line in lines})})", *render(["", *columns], rows)]


def kafka_tables(result, sections):
    return [text for heading, lines in sections.items() for text in line_table(
        result, heading, lines, ["Highwater", "Kafka", "Highwater is"],
        lambda line, ours, theirs: [cell(ours), cell(theirs), comparison(line, ours, theirs)])]


def feature_table(result, heading, lines, off):
    return line_table(result, heading, lines, ["default", off, "ratio"], lambda _, *columns: cells(*columns))


def highwater_table(result, heading, lines):
    return line_table(result, heading, lines, ["Highwater"], lambda _, ours, theirs: [cell(ours)])


def lateness(result, row, percentile, subject):
    found = [values(result, row, side, f"late_{percentile}_ms") for side in ("highwater", "kafka")]
    if not all(found):
        return []
    ours, theirs = (number(statistics.median(one)) for one in found)
    return ["", f"{subject} includes the load generator's own delay in sending: {ours} ms (Highwater) and {theirs} ms (Kafka) "
                f"at {percentile}."]


def page(result):
    return [
        "# Benchmarks",
        "",
        "Each broker shares one [machine](#runs) with its clients. Values are the median (min-max), CPU is the broker's own, and a difference below 10 %",
        "counts as equal. See also the [method](../contributors/benchmarking.md), [further benchmarks](benchmarks/more.md) and [every measurement](benchmarks/results.json).",
        "To measure your own cluster, run `highwater bench`.",
        "",
        "## As installed",
        "One node of Highwater and one of Apache Kafka, both with their default settings, and idempotent producers with `acks=all`.",
        "**Highwater fsyncs every record before it acknowledges it, and Kafka does not**, so a power loss can cost Kafka acknowledged records.",
        "A disk with a slower fsync lowers Highwater's results more than Kafka's. Rates count bytes before compression.",
        "*Written to the device* is per byte of values, and is what the throughput limit of a cloud volume counts.",
        "",
        "![Highwater relative to Kafka, both with their default settings](benchmarks/installed.svg)",
        *kafka_tables(result, goals.INSTALLED_SECTIONS),
        *lateness(result, "installed_e2e", "p90", "The end-to-end latency"),
        "",
        "## With the same durability",
        "In the first table both brokers wait for an fsync (`flush.messages=1` in Kafka). In the others neither does (`durability=replicated` in Highwater).",
        "At the tail, a producer writes 40 MB/s, and the CPU includes its requests. Highwater verifies and encodes old records, while Kafka sends its files unchanged.",
        "",
        "![Highwater relative to Kafka with the same durability](benchmarks/ratios.svg)",
        *kafka_tables(result, goals.SECTIONS),
        "",
        "## MQTT",
        "Highwater stores and fsyncs every message. No client subscribes, so mosquitto stores nothing, and NATS only a sequence number.",
        "mosquitto has one thread. See also the loads of an [MQTT fleet](benchmarks/mqtt-fleet.md).",
        "",
        f"**QoS 1 messages of 100 B from 50 publishers** ({origin(result, ['mqtt_publish_1'])})",
        *mqtt_publish_table(result),
        "",
        "## Deleting a large topic",
        "Three nodes share one disk, and each deletes 3 GiB.",
        *highwater_table(result, "A producer on another topic", goals.DELETION_LINES),
        "",
        "## Runs",
        "The speed of a virtual machine varies, so do not compare values of different runs. *Steal* is the share of CPU time that the hypervisor withheld.",
        "The ratios depend on the machine too: latency at a fixed rate rises steeply for a broker that is short of CPU time.",
        *run_table(result),
        *(f"\nThe row `{failure['row']}` failed, so its results are incomplete." for failure in result["failures"]),
    ]


def more_page(result):
    logs_mb = result["runs"].get(run_of(result, "logs_zstd"), {}).get("logs_mb", "-")
    return [
        "# Further benchmarks",
        "",
        "These are measured less often than the [main benchmarks](../benchmarks.md), and may be from an older [run](../benchmarks.md#runs).",
        "There are also results for [clusters, transactions, compaction and MQTT sessions](features.md).",
        "",
        "## Against Kafka",
        "Only Highwater fsyncs in the tables marked *as installed*, and neither broker waits for an fsync in the others.",
        f"The JSON logs are {logs_mb} MB before compression, in one partition, packed without the default delay.",
        *kafka_tables(result, goals.MORE_SECTIONS),
        *lateness(result, "e2e_loaded", "p99", "The end-to-end latency with writes"),
        "",
        "![Broker CPU against partitions, connections and record size](costs.svg)",
        "",
        "## The cost of Highwater's defaults",
        *feature_table(result, "fsync on three nodes that share one machine and one disk", goals.CLUSTER_LINES, "`durability=replicated`"),
        *feature_table(result, "Replaying the journal after a crash under the keyed load", goals.RESTART_LINES, "`journal.bytes=0`"),
        *feature_table(result, "Compression of JSON logs that were sent with zstd", goals.FEATURE_LINES, "off"),
        "",
        "## Flash wear",
        "Writes to the block device, including those of ext4, extrapolated from several minutes.",
        *highwater_table(result, "MQTT messages of 100 B; 150 B for memory cards", goals.DEVICE_LINES),
    ]
