"""Writes docs/users/benchmarks.md: what is faster and what is slower than in Kafka."""

import statistics

import goals
from table import both, cell, cells, comparison, failure_table, fleet_table, number, render, run_of, run_table, values


def kafka_table(result, sections):
    rows = []
    for heading, lines in sections.items():
        rows.append([f"**{heading}**", *[""] * 5])
        for line in lines:
            ours, theirs = both(result, line)
            rows.append([line.description, line.unit, cell(ours), cell(theirs), comparison(line, ours, theirs),
                         run_of(result, line.row)])
    return render(["", "unit", "Highwater", "Kafka", "Highwater is", "run"], rows)


def feature_table(result, lines, on, off):
    rows = [[line.description, line.unit, *cells(*both(result, line)), run_of(result, line.row)] for line in lines]
    return render(["", "unit", on, off, "ratio", "run"], rows)


def summary(result):
    """Sorts the loads with default settings by the result of their first line."""
    items = []
    for ending, title in (("better", "Faster than Kafka"), ("equal", "About as fast"), ("worse", "Slower than Kafka")):
        loads = []
        for heading, (line, *_) in goals.INSTALLED_SECTIONS.items():
            if comparison(line, *both(result, line)).endswith(ending):
                ours, theirs = (number(statistics.median(found)) for found in both(result, line))
                loads.append(f"  - {heading}: {line.description} of {ours} {line.unit} against {theirs}.")
        items += [f"- **{title}**", *loads] if loads else []
    return items


def lateness(result, row, percentile, subject):
    found = [values(result, row, side, f"late_{percentile}_ms") for side in ("highwater", "kafka")]
    if not all(found):
        return []
    ours, theirs = (number(statistics.median(one)) for one in found)
    return ["", f"{subject} includes the load generator's own delay in sending: {ours} ms (Highwater) and {theirs} ms (Kafka) "
                f"at {percentile}."]


def page(result):
    device_rows = [[line.description, cell(both(result, line)[0]), run_of(result, line.row)] for line in goals.DEVICE_LINES]
    logs_mb = result["runs"].get(run_of(result, "logs_zstd"), {}).get("logs_mb", "-")
    return [
        "# Benchmarks",
        "",
        "## As installed",
        "One node of Highwater and one of Apache Kafka, both with their default settings, and idempotent producers with `acks=all`.",
        "**Highwater fsyncs every record before it acknowledges it, and Kafka does not**, so a power loss can cost Kafka acknowledged records.",
        "",
        "![Highwater relative to Kafka, both with their default settings](benchmarks/installed.svg)",
        "",
        *summary(result),
        *kafka_table(result, goals.INSTALLED_SECTIONS),
        *lateness(result, "installed_e2e", "p90", "The end-to-end latency"),
        "",
        "Values are the median (min-max) of the measurements, and a difference below 10 % counts as equal. CPU is the broker's own. The last column",
        "names the [commit, date and machine](#runs). The clients share that machine with the broker, and a disk with a slower fsync lowers Highwater's",
        "results more than Kafka's. See also the [method](../contributors/benchmarking.md), [every measurement](benchmarks/results.json) and the",
        "[results for clusters, transactions, compaction, MQTT and TLS](benchmarks/features.md).",
        *(["The loads of an [MQTT fleet](benchmarks/mqtt-fleet.md) are compared with mosquitto."] if fleet_table(result) else []),
        "",
        "### The cost of fsync on three nodes",
        "The first two loads with three replicas, against Highwater's own [`durability=replicated`](guarantees.md), which acknowledges before the fsync.",
        "All three brokers share one machine and one disk.",
        *feature_table(result, goals.CLUSTER_LINES, "default", "`durability=replicated`"),
        "",
        "### Restart after a crash",
        "The broker is killed under the keyed load, and replays its journal before the partitions respond.",
        *feature_table(result, goals.RESTART_LINES, "default", "`journal.bytes=0`"),
        "",
        "### Flash wear",
        "Writes to the block device for one MQTT message of 100 B a second, including those of ext4, extrapolated from several minutes.",
        *render(["", "GB a day", "run"], device_rows),
        "",
        "## With the same durability",
        "Neither broker waits for an fsync (`durability=replicated` in Highwater), except in the rows marked fsync, where both do (`flush.messages=1` in Kafka).",
        "Fetching older records costs Highwater more CPU: it verifies and encodes every record, while Kafka sends its files unchanged.",
        f"The JSON logs are {logs_mb} MB before compression, in one partition, packed without the default delay.",
        "",
        "![Highwater relative to Kafka in each row of the table below](benchmarks/ratios.svg)",
        *kafka_table(result, goals.SECTIONS),
        *lateness(result, "e2e_loaded", "p99", "The end-to-end latency with writes"),
        "",
        "### The cost of compression",
        "Highwater with a feature on (the default) and off, for JSON logs sent with zstd. At full speed, and with the idle priority that packing had in 0.1.0, few "
        "segments are packed. For replication, three brokers share the machine.",
        *feature_table(result, goals.FEATURE_LINES, "on", "off"),
        "",
        "### Cost against partitions, connections and record size",
        "![Broker CPU against partitions, connections and record size](benchmarks/costs.svg)",
        "",
        "## Runs",
        "Both columns of a row come from the same run. The speed of a virtual machine varies, so do not compare values of different runs.",
        "The ratios depend on the machine too: latency at a fixed rate rises steeply for a broker that is short of CPU time.",
        *run_table(result),
        *failure_table(result),
    ]
