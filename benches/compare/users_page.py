"""The page of results, docs/users/benchmarks.md."""

import statistics

import fleet_goals
import goals
import journal_limits
import machine
from table import both, cell, cells, comparison, mqtt_publish_table, number, render, run_of, run_table, runs_of, values

# the first row of a table -> what the table measures
WORKLOADS = {
    "installed_bulk_sustained": "Four connections send batches of 16 KiB as fast as the broker acknowledges them. Highwater writes such small batches twice: "
                                "to its [journal](../operators/operations.md#the-journal), and to the log.",
    "installed_saturating_sustained": "The same records, with more connections and larger batches, to find the highest rate.",
    "installed_keyed_sustained": "The keys spread the records over many partitions, so each request has 50 small batches.",
    "installed_requests_sustained": "Each connection sends one record of 100 B, and waits for its acknowledgement before it sends the next.",
    "installed_lz4_sustained": "The producers of the bulk load send compressed batches. Kafka stores them as they are. Highwater decompresses them, "
                               "writes the records, and [compresses them again](compression.md) in the background.",
    "behind_lz4_8_two": "Consumers that have fallen behind read a compressed topic from its start. Only the Java consumer decompresses what it gets, "
                        "as an application must. The other rows show how fast the broker can send.",
    "installed_e2e": "A light, steady load of 100 B messages, with one consumer.",
    "start": "The broker starts with an empty data directory. The memory is its resident size five seconds later.",
    "produce_sync_many_sustained": "Each producer waits for the acknowledgement of one 16 KiB batch before it sends the next. Kafka has `flush.messages=1`, "
                                   "so that it also fsyncs before it acknowledges.",
    "tail_1": "A producer writes 40 MB/s, and each consumer reads every record as it arrives. The CPU time includes the producer's requests.",
    "fetch_sealed_1024": "Consumers read older, uncompressed records that the operating system still has in memory. Kafka sends its files unchanged. "
                         "Highwater verifies and encodes each record, which costs more the smaller the records are.",
    "tls_produce": "Producers write over TLS 1.3, and then one consumer reads the records.",
}

SCALE_LINES = [
    goals.Line("catch_up", "mb_s", "a follower that is 5.4 GB behind catches up", "MB/s"),
    goals.Line("scale_10000", "anon_mib", "10,000 partitions on three brokers: memory of one, without mapped files", "MiB"),
    goals.Line("scale_10000", "failover_s", "the same: controller killed, until all partitions have leaders", "s"),
    goals.Line("compaction", "broker_cpu_s", "compaction of 1 GB with 1 million keys: CPU", "s"),
    goals.Line("compaction", "extra_anon_mib", "the same: additional memory", "MiB"),
]

# The next two tables are shown only while results.json lacks their rows. Delete them once it has those.
EARLIER_SCALE_RESULTS = """
**Scale** (an earlier commit, on two cores of an AMD EPYC)

|  | Highwater |
|---|---|
| a follower that is 5.4 GB behind catches up, MB/s | 226 |
| 10,000 partitions on three brokers: memory of one, without mapped files, MiB | 52.6 |
| the same: controller killed, until all partitions have leaders, s | 0.76 |
| compaction of 1 GB with 1 million keys: CPU, s | 6.2 |
| the same: additional memory, MiB | 35 |"""

EARLIER_MEMORY_CARD_RESULTS = """
| settings for memory cards, ten QoS 0 messages a second (an earlier commit) | GB a day |
|---|---|
| with these settings | 0.47 |
| also with `lazytime` | 0.30 |
| without `lazytime`, and every message is retained | 0.85 |"""

# Other commands print the figures of the next three constants. Copy them here, with the commit and the machine.
SHARE_RESULTS = """\
Java's `KafkaShareConsumer` accepts a backlog of 100 B records in one partition (`benches/share-groups --warm-passes 44`; an earlier commit and Kafka 4.3.1, on two cores of a 2 GHz Xeon).
By default, Highwater fsyncs the group's state and Kafka does not.

| fsync of the group's state | members | records/s: Highwater | Kafka | CPU s per million: Highwater | Kafka |
|---|---|---|---|---|---|
| neither | 1 | 497,000 | 56,400 | 0.48 | 17.8 |
| neither | 16 | 646,000 | 58,300 | 0.62 | 20.0 |
| both | 1 | 325,000 | 50,900 | 0.89 | 20.6 |
| both | 16 | 680,000 | 55,700 | 0.69 | 22.2 |"""

FAILOVER_RESULTS = """
**How long a partition is unavailable for writes after a fault of its leader** (`tests/run tests/ledgers/test_cluster.py -s --minutes 10 --seed 1`; an earlier commit, on two cores of an AMD EPYC)

| fault | median | maximum | samples |
|---|---|---|---|
| `kill -9` | 0.61 s | 1.27 s | 52 |
| `kill -9` of the controller | 0.65 s | 0.82 s | 14 |
| SIGSTOP for longer than the session timeout | 1.63 s | 2.33 s | 15 |
| one-way network partition | 1.59 s | 2.20 s | 13 |
| isolated from all other brokers | 1.45 s | 1.63 s | 12 |
| all three killed | 1.22 s | 1.92 s | 6 |
| a clean restart | 0.28 s | 0.56 s | 18 |

In this test, clients refresh metadata every 500 ms and time out after 1.5 s, and brokers have `replica.lag.time.max.ms=2000`. With librdkafka's defaults, a producer
waits up to a minute for a paused broker. With the broker's default, a one-way partition can delay acknowledgements for 10 s."""

FEATURE_RESULTS = """\
**A [link](links.md) copies a backlog, beside MirrorMaker 2** (`benches/links --mb 1500 --tuned`; an earlier commit, on two cores of an AMD EPYC)

| direction | round trip | MB/s: link | MirrorMaker | CPU s/GB: link | MirrorMaker | MiB: link | MirrorMaker |
|---|--:|--:|--:|--:|--:|--:|--:|
| pull | 0 ms | 237 | 86 | 4.6 | 17.6 | 50 | 2059 |
| pull | 30 ms | 380 | 116 | 1.9 | 13.7 | 48 | 1317 |
| push | 0 ms | 254 | 119 | 3.4 | 12.1 | 36 | 1360 |
| push | 30 ms | 203 | 127 | 3.0 | 11.8 | 34 | 1256 |

Each row ran once. MirrorMaker has large batches and buffers, without which it is slower, and its default heap limit of 2 GiB.

**A sequential cold read from [tiered storage](../operators/tiered-storage.md), beside a download of the same objects** (`benches/tiering`; an earlier commit, on two cores)

| data | network | cold read, MB/s of objects | `curl` | ratio |
|---|---|---|---|---|
| random bytes | 20 ms, 100 MB/s for each connection | 110 | 87 | 1.26 |
| JSON logs, compressed 8:1 | the same | 34 | 45 | 0.75 |
| random bytes | loopback | 416 | 937 | 0.44 |
| JSON logs | loopback | 47 | 417 | 0.11 |

On loopback the CPU is the limit. Tiering raises the p99 of a producer at 20 MB/s from 14.2 to 17.0 ms.

**The [import of Kafka's files](migration.md#import-kafkas-data)** converts 280 to 370 MB per CPU second (`benches/import`; an earlier commit)."""

CAUSES = """\
- **Producing with default settings.** Only Highwater waits for the disk, and it writes small batches twice. Three brokers on one disk therefore write every byte six times.
- **Producing compressed batches.** Highwater writes the uncompressed records and packs them later, while Kafka stores only the batch. Writing less would need [another record format](../adr/0029-packed-segments.md).
- **The p99 at full speed.** The serving threads, [write-back](../adr/0031-writeback.md) and the load generator share the cores, and a preempted thread waits for milliseconds.
- **Fetching.** Kafka uses `sendfile`. Highwater [reads and verifies](../adr/0030-streamed-fetch.md) what it sends, and encodes uncompressed records. With the Java consumer, the client's JVM sets the pace.
- **Deleting a topic.** Commits stall when the virtual machine returns freed page cache to its host, also [without a broker](#limits-of-the-machine).
- **Logins with passwords.** On a CPU without SHA instructions, hashing 10,000 passwords takes longer than `connection.authentication.timeout.ms`. The clients succeed after retries.
- **Retained messages.** A filter with `+` seeks twice for each value of that level, and each match is read from the log.
- **New subscriptions.** Most of the written bytes are zeros, with which the journal fills its new files as it grows. A lower `journal.bytes` writes fewer."""


def title(result, heading, rows):
    """A table's title. It names the runs that measured `rows`, unless the whole page is from one run."""
    runs = runs_of(result, rows) if len(result["runs"]) > 1 else []
    return f"**{heading}**" + (f" (run {', '.join(runs)})" if runs else "")


def line_table(result, heading, lines, columns, compute):
    """One table, of which `compute` returns the `columns` for a line and its two lists of values; none without measurements."""
    rows = [[", ".join(filter(None, [line.description, line.unit])), *compute(line, *both(result, line))] for line in lines if any(both(result, line))]
    workload = ["", WORKLOADS[lines[0].row]] if lines[0].row in WORKLOADS else []
    return ["", title(result, heading, {line.row for line in lines}), *workload, *render(["", *columns], rows)] if rows else []


def kafka_tables(result, sections):
    return [text for heading, lines in sections.items() for text in line_table(
        result, heading, lines, ["Highwater", "Kafka", "Highwater is"],
        lambda line, ours, theirs: [cell(ours), cell(theirs), comparison(line, ours, theirs)])]


def feature_table(result, heading, lines, off):
    return line_table(result, heading, lines, ["default", off, "ratio"], lambda _, *columns: cells(*columns))


def highwater_table(result, heading, lines):
    return line_table(result, heading, lines, ["Highwater"], lambda _, ours, theirs: [cell(ours)])


def mqtt_table(result, heading, row, workload):
    rows = mqtt_publish_table(result, row)
    return ["", title(result, heading, [f"{row}_1"]), "", workload, *rows] if rows else []


def fleet_tables(result):
    tables = []
    for heading, lines in fleet_goals.SECTIONS.items():
        if runs := runs_of(result, {line.row for line in lines}):
            scale = min(result["runs"][name]["fleet_scale"] for name in runs)
            tables += line_table(result, heading + (f", at {scale:g} times the load" if scale != 1 else ""), lines,
                                 ["Highwater", "mosquitto"], lambda _, *columns: map(cell, columns))
    return ["", "![Broker CPU for a returning device against the length of the log](benchmarks/returning-device.svg)", *tables] if tables else []


def limits_table(result):
    def limit(figure):
        found = values(result, "machine", "machine", figure)
        return number(statistics.median(found)) if found else "-"

    return render(["operation", "limit"], [[name, ", ".join(f"{limit(figure)} {unit}" for figure, unit in figures)]
                                           for name, *figures in machine.LINES + journal_limits.LINES])


def lateness(result, row, percentile, subject):
    found = [values(result, row, side, f"late_{percentile}_ms") for side in ("highwater", "kafka")]
    if not all(found):
        return []
    ours, theirs = (number(statistics.median(one)) for one in found)
    return ["", f"{subject} includes the load generator's own delay in sending: {ours} ms (Highwater) and {theirs} ms (Kafka) "
                f"at {percentile}."]


def runs_section(result):
    steal = max(step.get("steal_percent", 0) for step in result["steps"].values())
    several = ["Each table names its run. Compare two values only if they are from the same run."] if len(result["runs"]) > 1 else []
    return [
        *several,
        "Even the ratio between two brokers depends on the machine. For example, the latency at a fixed rate rises steeply once a broker is short of CPU time.",
        f"In the rows that record it, the hypervisor withheld at most {steal} % of the CPU time (steal time).",
        *run_table(result),
        *(f"\nThe row `{failure['row']}` failed, so its results are incomplete." for failure in result["failures"]),
    ]


def page(result):
    logs_mb = result["runs"].get(run_of(result, "logs_zstd"), {}).get("logs_mb", "-")
    return [
        "# Benchmarks",
        "",
        "This page compares Highwater with Apache Kafka, and with other MQTT brokers.",
        "Every figure comes from a [small virtual machine](#runs) that the broker shares with its clients, so no real network is involved.",
        "To measure your own cluster, run `highwater bench`.",
        "",
        "`python3 benches/compare --publish --rows default,more,fleet,catch_up,scale,compaction` measures all tables that name no command of their own. A table has one broker unless it says otherwise.",
        "See the [method](../contributors/benchmarking.md), [every measurement](benchmarks/results.json), and [why Highwater is slower](#why-highwater-is-slower) in some tables.",
        "",
        "## How to read the tables",
        "A cell such as `100 (94-106)` is the median of the measurements, followed by the lowest and the highest. A difference below 10 % counts as equal.",
        "",
        "| term | meaning |",
        "|---|---|",
        "| rate, MB/s | The megabytes of record values per second, counted before compression. |",
        "| CPU, s/GB | The seconds of CPU time that the broker uses for each gigabyte of values. The clients' CPU time is not included. |",
        "| sustained | A load of a minute or more. It includes writing the page cache back to the disk, and Highwater's background compression. |",
        "| burst | The same load for a few seconds, starting from an idle disk. Kafka's records can stay in memory for that long. |",
        "| acknowledgement | The time from sending a request to its response, while the producers send as fast as they can. |",
        "| end-to-end | The time from when a message is due to be sent until a consumer has it. |",
        "| written to the device, GB/GB | The gigabytes written to the disk for each gigabyte of values. The throughput limit of a cloud volume counts these. |",
        "| fetched, MB/GB | The megabytes that a consumer receives for each gigabyte of values. |",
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
        "*In flight* is how many messages a publisher may send before it waits for a PUBACK. With more in flight, more messages share each fsync.",
        *mqtt_table(result, "QoS 1 messages of 100 B from 50 publishers", "mqtt_publish",
                    "There is no subscriber, so the brokers do different work. Highwater stores and fsyncs every message. "
                    "mosquitto discards it, and NATS stores only a sequence number. mosquitto also uses only one thread."),
        *mqtt_table(result, "QoS 1 messages of 100 B, delivered to 50 stored sessions", "mqtt_deliver",
                    "Each publisher has a subscriber with a stored session. Both brokers fsync every message before its PUBACK."),
        "",
        "## An MQTT fleet",
        "Each [load](../contributors/benchmarking.md#mqtt-fleet) ran once. Highwater fsyncs every message and session before it acknowledges them.",
        "mosquitto keeps them in memory, and is told to save its sessions before each kill -9.",
        *fleet_tables(result),
        "",
        "## Deleting a large topic",
        "Three brokers share one disk, and each deletes 3 GiB.",
        *highwater_table(result, "A producer on another topic", goals.DELETION_LINES),
        "",
        "## Further loads",
        "Only Highwater fsyncs in the tables marked *as installed*, and neither broker waits for an fsync in the others.",
        f"The JSON logs are {logs_mb} MB before compression, in one partition, packed without the default delay.",
        *kafka_tables(result, goals.MORE_SECTIONS),
        *lateness(result, "e2e_loaded", "p99", "The end-to-end latency with writes"),
        "",
        "![Broker CPU against partitions, connections and record size](benchmarks/costs.svg)",
        "",
        "## Share groups",
        SHARE_RESULTS,
        "",
        "## The cost of Highwater's defaults",
        *feature_table(result, "fsync on three nodes that share one machine and one disk", goals.CLUSTER_LINES, "`durability=replicated`"),
        *feature_table(result, "Replaying the journal after a crash under the keyed load", goals.RESTART_LINES, "`journal.bytes=0`"),
        *feature_table(result, "Compression of JSON logs that were sent with zstd", goals.FEATURE_LINES, "off"),
        "",
        "## Failover and scale",
        FAILOVER_RESULTS,
        *(highwater_table(result, "Scale", SCALE_LINES) or [EARLIER_SCALE_RESULTS]),
        "",
        "## Links, tiering, import and memory cards",
        FEATURE_RESULTS,
        *highwater_table(result, "Flash wear from MQTT messages", goals.DEVICE_LINES),
        *([] if runs_of(result, ["memory_card_qos0"]) else [EARLIER_MEMORY_CARD_RESULTS]),
        "",
        "Flash wear counts the writes to the block device, including those of ext4, and is extrapolated from five minutes. The messages have 100 B.",
        "With the [settings for memory cards](../operators/memory-cards.md) they have 150 B, and the compressed copy of each full segment is not included.",
        "",
        "## Why Highwater is slower",
        CAUSES,
        "",
        "## Limits of the machine",
        "",
        title(result, "Measured without a broker", ["machine"]),
        *limits_table(result),
        "",
        "## Runs",
        *runs_section(result),
    ]
