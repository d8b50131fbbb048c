"""The pages for users: docs/users/benchmarks.md for the default rows, and benchmarks/more.md."""

import statistics

import goals
from table import both, cell, cells, comparison, mqtt_publish_table, number, origin, render, run_of, run_table, values

# the first row of a table -> what the table measures
WORKLOADS = {
    "installed_bulk": "Four connections send batches of 16 KiB as fast as the broker acknowledges them. Highwater writes such small batches twice: "
                      "to its [journal](../operators/operations.md#the-journal), and to the log.",
    "installed_saturating": "The same records, with more connections and larger batches, to find the highest rate.",
    "installed_keyed": "The keys spread the records over many partitions, so each request has 50 small batches.",
    "installed_lz4": "The producers of the bulk load send compressed batches. Kafka stores them as they are. Highwater decompresses them, "
                     "writes the records, and [compresses them again](compression.md) in the background.",
    "behind_lz4_8_two": "Consumers that have fallen behind read a compressed topic from its start. Only the Java consumer decompresses what it gets, "
                        "as an application must. The other rows show how fast the broker can send.",
    "installed_e2e": "A light, steady load of 100 B messages, with one consumer.",
    "start": "The broker starts with an empty data directory. The memory is its resident size five seconds later.",
    "produce_sync_many": "Each producer waits for the acknowledgement of one 16 KiB batch before it sends the next. Kafka has `flush.messages=1`, "
                         "so that it also fsyncs before it acknowledges.",
    "tail_1": "A producer writes 40 MB/s, and each consumer reads every record as it arrives. The CPU time includes the producer's requests.",
    "fetch_sealed_1024": "Consumers read older, uncompressed records that the operating system still has in memory. Kafka sends its files unchanged. "
                         "Highwater verifies and encodes each record, which costs more the smaller the records are.",
    "tls_produce": "Producers write over TLS 1.3, and then one consumer reads the records.",
}


def line_table(result, heading, lines, columns, compute):
    """One table, of which `compute` returns the `columns` for a line and its two lists of values."""
    rows = [[f"{line.description}, {line.unit}", *compute(line, *both(result, line))] for line in lines if any(both(result, line))]
    workload = ["", WORKLOADS[lines[0].row]] if lines[0].row in WORKLOADS else []
    return ["", f"**{heading}** ({origin(result, {line.row for line in lines})})", *workload, *render(["", *columns], rows)]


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
        "This page compares one Highwater broker with one broker of Apache Kafka, and for MQTT with mosquitto and NATS.",
        "Every figure comes from a [small virtual machine](#runs) that the broker shares with its clients, so no real network is involved.",
        "To measure your own cluster, run `highwater bench`.",
        "",
        "The README has a [summary](../../README.md#performance). See also the [method](../contributors/benchmarking.md), the [further benchmarks](benchmarks/more.md)",
        "with restarts and produce without fsync, and [every measurement](benchmarks/results.json).",
        "",
        "## How to read the tables",
        "A cell such as `100 (94-106)` is the median of the measurements, followed by the lowest and the highest. A difference below 10 % counts as equal.",
        "",
        "| term | meaning |",
        "|---|---|",
        "| rate, MB/s | The megabytes of record values per second, counted before compression. |",
        "| CPU, s/GB | The seconds of CPU time that the broker uses for each gigabyte of values. The clients' CPU time is not included. |",
        "| p50, p90, p99 | Percentiles of latency. A p99 of 5 ms means that 99 of 100 requests take at most 5 ms. |",
        "| acknowledgement | The time from sending a request to its response, while the producers send as fast as they can. |",
        "| end-to-end | The time from when a message is due to be sent until a consumer has it. |",
        "| written to the device, GB/GB | The gigabytes written to the disk for each gigabyte of values. The throughput limit of a cloud volume counts these. |",
        "| fetched, MB/GB | The megabytes that a consumer receives for each gigabyte of values. |",
        "| run, steal | Which [run](#runs) measured the table, and the share of CPU time that the hypervisor withheld from the machine meanwhile. |",
        "",
        "## As installed",
        "Both brokers have their default settings, and the producers are idempotent and use `acks=all`. The brokers then do different work:",
        "**Highwater fsyncs every record before it acknowledges it, and Kafka does not.** A power loss can therefore cost Kafka acknowledged records.",
        "It also means that a disk with a slower fsync lowers Highwater's results more than Kafka's.",
        "",
        "![Highwater relative to Kafka, both with their default settings](benchmarks/installed.svg)",
        *kafka_tables(result, goals.INSTALLED_SECTIONS),
        *lateness(result, "installed_e2e", "p90", "The end-to-end latency"),
        "",
        "## With the same durability",
        "Here one of the brokers is configured to match the other. In the first table, both wait for an fsync before they acknowledge a record.",
        "In the other tables neither does, because Highwater's topics have `durability=replicated`.",
        "",
        "![Highwater relative to Kafka with the same durability](benchmarks/ratios.svg)",
        *kafka_tables(result, goals.SECTIONS),
        "",
        "## MQTT",
        "This measures how fast a broker acknowledges publishes, with no subscriber. The brokers do different work. Highwater stores and fsyncs every message.",
        "mosquitto discards a message that nobody subscribes to, and NATS stores only a sequence number. mosquitto also uses only one thread.",
        "",
        "*In flight* is how many messages a publisher may send before it waits for a PUBACK. With more in flight, more messages share each fsync.",
        "Another page has the loads of an [MQTT fleet](benchmarks/mqtt-fleet.md), such as 10,000 clients that connect at once.",
        "",
        f"**QoS 1 messages of 100 B from 50 publishers** ({origin(result, ['mqtt_publish_1'])})",
        *mqtt_publish_table(result),
        "",
        "## Deleting a large topic",
        "This shows how much the deletion of a topic disturbs a producer that writes to another one. Three brokers share one disk, and each deletes 3 GiB.",
        *highwater_table(result, "A producer on another topic", goals.DELETION_LINES),
        "",
        "## Runs",
        "Each table names the run that measured it. The speed of a virtual machine varies, so compare two values only if they are from the same run.",
        "Even the ratio between two brokers depends on the machine. For example, the latency at a fixed rate rises steeply once a broker is short of CPU time.",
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
