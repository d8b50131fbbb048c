"""The measurements as tables: medians of each side, their ratio, and where Highwater loses or misses a goal."""

import statistics

import fleet
import fleet_goals
import goals
import mqtt
from security import ACL_COUNT

# A row loses against another build of Highwater if it is worse by more than this share.
BASELINE_TOLERANCE = 0.05
# The page for users calls two brokers equal if they differ by less than this factor.
EQUAL_FACTOR = 1.1

# The lines that the published pages do not show (goals.py has the others):
# row, metric, description, unit, whether higher is better
LINES = [
    ("idle_memory", "cpu_s", "CPU of the start and 5 s of idling", "s", False),
    *[
        (row, figure, f"produce {name}: {label}", unit, more)
        for row, name in (
            ("produce_sync_100", "100 B, fsync before ack"),
            ("produce_sync_1024", "1 KiB, fsync before ack"), ("produce_sync_10240", "10 KiB, fsync before ack"),
        )
        for figure, label, unit, more in (
            ("mb_s", "rate", "MB/s", True),
            ("broker_cpu_s_gb", "broker CPU", "s/GB", False),
            ("p99_ms", "ack p99", "ms", False),
        )
    ],
    *[(row, figure, f"{title}; {axis}: {label}", "", False)
      for title, axis, figure, points in goals.PLOTS for _, label, row in points],
    ("requests", "p99_ms", "1 record a request, 50 connections: ack p99", "ms", False),
    *[
        (row, figure, f"{name}: {label}", unit, False)
        for row, name in (
            ("e2e", "end to end, 1,000 messages/s, no fsync"),
            ("e2e_sync", "end to end, 200 messages/s, fsync before ack"),
        )
        for figure, label, unit in (
            ("p50_ms", "p50", "ms"), ("p99_ms", "p99", "ms"), ("p999_ms", "p999", "ms"),
            ("late_p99_ms", "(generator's own lateness p99)", "ms"),
            ("broker_cpu_s_mrec", "broker CPU", "s/M messages"),
        )
    ],
    *[
        (f"cluster_{sync}", figure, f"three brokers, acks=all, {words}: {label}", unit, more)
        for sync, words in (("nosync", "no fsync"), ("sync", "fsync before ack"))
        for figure, label, unit, more in (
            ("mb_s", "rate", "MB/s", True),
            ("broker_cpu_s_gb", "CPU of all three", "s/GB", False),
            ("p99_ms", "ack p99", "ms", False),
        )
    ],
    *[
        (f"cluster_e2e_{sync}", figure, f"three brokers, end to end, 200 messages/s, {words}: {label}", "ms", False)
        for sync, words in (("nosync", "no fsync"), ("sync", "fsync before ack"))
        for figure, label in (("ack_p50_ms", "ack p50"), ("ack_p99_ms", "ack p99"), ("p50_ms", "p50"), ("p99_ms", "p99"))
    ],
    ("catch_up", "mb_s", "a follower catches up: rate", "MB/s", True),
    *[
        (f"scale_{count}", figure, f"{count:,} partitions on three brokers: {label}", unit, more)
        for count in (1_000, 10_000)
        for figure, label, unit, more in (
            ("partitions_s", "created", "partitions/s", True),
            ("anon_mib", "memory of one (RssAnon)", "MiB", False),
            ("kib_each", "memory a partition", "KiB", False),
            ("failover_s", "controller killed, until all have leaders", "s", False),
        )
    ],
    ("create_1000", "answered_ms", "create a topic of 1,000 partitions", "ms", False),
    ("loaded_memory", "anon_mib", "memory under 1,000 partitions after load (RssAnon)", "MiB", False),
    ("restart_crash", "cpu_s", "restart after kill -9, 1,000 partitions: broker CPU", "s", False),
    ("disk", "disk_bytes", "bytes in the data directory after --restart-mb of 1 KiB records", "bytes", False),
]

# A goal is a subject ("value", or "ratio" to the other broker), a comparison and a bound.
# row, metric, description, unit, goal
TXN_AND_COMPACTION_LINES = [
    *[
        (f"txn_{sync}_{producers}", *line)
        for sync, words in (("nosync", "no fsync"), ("sync", "fsync before ack"))
        for producers, name in ((1, "1 producer"), (16, "16 producers"))
        for line in (
            ("transactions_s", f"transactions, {name}, {words}: rate", "commits/s", ("ratio", ">=", 1.5)),
            ("broker_cpu_us", "the same: broker CPU", "us/commit", None),
            ("p50_ms", "the same: p50", "ms", None),
            ("p99_ms", "the same: p99", "ms", None),
        )
    ],
    ("compaction", "broker_cpu_s", "compaction of --compaction-mb: broker CPU", "s", ("ratio", "<=", 1)),
    ("compaction", "extra_anon_mib", "the same: additional peak memory (RssAnon)", "MiB", ("value", "<=", 64)),
    ("compaction", "seconds", "the same: duration", "s", None),
]

SECURITY_LINES = [
    *[
        (f"acls_{count}", *line)
        for count, name in ((0, "no authorizer"), (1, "1 ACL"), (ACL_COUNT, f"{ACL_COUNT:,} ACLs"))
        for line in (
            ("requests_s", f"1 record a request, {name}: rate", "requests/s", None),
            ("broker_cpu_s_mreq", "the same: broker CPU", "s/M requests", None),
        )
    ],
    ("acls", "rate_ratio", f"rate with {ACL_COUNT:,} ACLs / without the authorizer", "", ("value", ">=", 0.97)),
    ("acls", "cpu_ratio", "the same for broker CPU per request", "", None),
]

# load, description, its rate with the unit, its CPU cost with the unit
METRICS_LOADS = [
    ("requests", "1 record a request", ("requests_s", "requests/s"), ("broker_cpu_s_mreq", "s/M requests")),
    ("batches", "batches of 1 KiB records", ("mb_s", "MB/s"), ("broker_cpu_s_gb", "s/GB")),
]
METRICS_CASES = {"scraped": "a scrape every second", "unscraped": "no scrape", "baseline": "the baseline"}

METRICS_LINES = [
    line
    for load, name, (rate, rate_unit), (cpu, cpu_unit) in METRICS_LOADS
    for case, words in METRICS_CASES.items()
    for line in (
        (f"metrics_{load}_{case}", rate, f"{name}, {words}: rate", rate_unit, None),
        (f"metrics_{load}_{case}", cpu, "the same: broker CPU", cpu_unit, None),
        (f"metrics_{load}_{case}", "rate_ratio", "rate with scrapes / this rate", "", ("value", ">=", 0.98)),
    )
]

MQTT_LINES = [
    ("mqtt_fan_out", "messages_s", "QoS 0 fan-out, 1 to 500: rate", "deliveries/s", ("ratio", ">=", 1)),
    ("mqtt_fan_out", "lost", "the same: lost", "deliveries", ("value", "<=", 0)),
    ("mqtt_fan_out", "broker_cpu_s_mrec", "the same: broker CPU", "s/M deliveries", None),
    ("mqtt_fan_out", "generator_cpu_s_mrec", "the same: (generator's CPU)", "s/M deliveries", None),
    *[(f"mqtt_publish_{window}", "messages_s", f"QoS 1, 50 publishers, {window} in flight each: rate", "messages/s",
       ("ratio", ">=", 1 if window == 1 else 0.5)) for window in mqtt.WINDOWS],
    ("mqtt_idle", "connected_kib", "idle connection: memory (RssAnon)", "KiB", ("value", "<=", 4)),
    ("mqtt_idle", "subscribed_kib", "the same, with one subscription", "KiB", ("value", "<=", 4)),
    ("mqtt_idle", "broker_cpu_us", "the same: broker CPU to connect and subscribe", "us", None),
    *[
        (f"{direction}_{durability}", *line)
        for direction, name, goals in (
            ("mqtt_to_kafka", "MQTT publish to Kafka consumer",
             {"fsync": ("value", "<=", 1), "replicated": ("value", "<=", 0.3)}),
            ("kafka_to_mqtt", "Kafka produce to MQTT subscriber", {}),
        )
        for durability, rate in mqtt.RATES.items()
        for line in (
            ("p50_ms", f"{name}, {rate:,}/s, {durability}: p50", "ms", goals.get(durability)),
            ("p99_ms", "the same: p99", "ms", None),
            ("late_p99_ms", "the same: (generator's own lateness p99)", "ms", None),
            ("broker_cpu_s_mrec", "the same: broker CPU", "s/M messages", None),
        )
    ],
    *[
        (f"mqtt_stalled_{stalled}", *line)
        for stalled, name in enumerate(("20 fast subscribers, 1,000/s", "20 fast subscribers beside a stalled one"))
        for line in (
            ("p50_ms", f"{name}: p50", "ms", None),
            ("p99_ms", "the same: p99", "ms", None),
            ("late_p99_ms", "the same: (generator's own lateness p99)", "ms", None),
            ("broker_cpu_s_mrec", "the same: broker CPU", "s/M messages", None),
        )
    ],
    ("mqtt_stalled", "p99_ratio", "p99 beside a stalled subscriber / p99 without", "", ("value", "<=", 1.2)),
    *[
        line
        for topics in mqtt.TOPICS
        for fewest, *_, most in [mqtt.RESUMED_SESSIONS]
        for row in [f"mqtt_resume_{topics}"]
        for line in (
            (f"{row}_{most}", "messages_s", f"{most:,} sessions resume {mqtt.BACKLOG} messages, {topics} topics: rate",
             "messages/s", ("ratio", ">=", 0.5)),
            *((f"{row}_{count}", "broker_cpu_s_mrec", f"the same, {count:,} sessions: broker CPU", "s/M messages", None)
              for count in mqtt.RESUMED_SESSIONS),
            (row, "cpu_ratio", f"the same: CPU a message with {most:,} / with {fewest:,}", "", ("value", "<=", 1.5)),
        )
    ],
    *[
        ("mqtt_offline", *line)
        for line in (
            ("rss_mib", f"{mqtt.OFFLINE_SESSIONS:,} offline sessions: memory (VmRSS)", "MiB", None),
            ("added_rss_mib", f"the same: more than with {mqtt.PROBED_SESSIONS} sessions", "MiB", ("value", "<=", 150)),
            ("anon_mib", "the same: RssAnon", "MiB", None),
            ("restarted_rss_mib", "the same: VmRSS after a restart", "MiB", None),
            ("sessions_s", "the same: created", "sessions/s", None),
            ("cpu_s", f"the same: CPU in {mqtt.IDLE_SECONDS} idle seconds", "s", None),
            # One clock tick is the resolution.
            ("added_cpu_s", f"the same: more than with {mqtt.PROBED_SESSIONS} sessions", "s", ("value", "<=", 0.01)),
            ("restart_s", "the same: clean restart until sessions resume", "s", None),
            ("added_restart_s", f"the same: more than with {mqtt.PROBED_SESSIONS} sessions", "s", ("value", "<=", 2)),
            ("added_crash_restart_s", "the same, after kill -9", "s", ("value", "<=", 2)),
        )
    ],
]

# (row, metric) of a quotient -> the metric that is divided, the row of the dividend and that of the divisor
QUOTIENTS = {
    ("acls", "rate_ratio"): ("requests_s", f"acls_{ACL_COUNT}", "acls_0"),
    ("acls", "cpu_ratio"): ("broker_cpu_s_mreq", f"acls_{ACL_COUNT}", "acls_0"),
    **{
        (f"metrics_{load}_{case}", "rate_ratio"): (rate, f"metrics_{load}_scraped", f"metrics_{load}_{case}")
        for load, _, (rate, _), _ in METRICS_LOADS
        for case in ("unscraped", "baseline")
    },
    ("mqtt_stalled", "p99_ratio"): ("p99_ms", "mqtt_stalled_1", "mqtt_stalled_0"),
    **{(f"fleet_shared_{count}", "cpu_ratio"): ("broker_cpu_us", f"fleet_shared_{count}", "fleet_shared_1")
       for count in fleet.GROUP_COUNTS[1:]},
    **{
        (row, "cpu_ratio"):
            ("broker_cpu_s_mrec", f"{row}_{mqtt.RESUMED_SESSIONS[-1]}", f"{row}_{mqtt.RESUMED_SESSIONS[0]}")
        for row in (f"mqtt_resume_{topics}" for topics in mqtt.TOPICS)
    },
}


def values(result, row, side, figure):
    if (row, figure) in QUOTIENTS:
        divided, *rows = QUOTIENTS[row, figure]
        dividends, divisors = (values(result, one, side, divided) for one in rows)
        return [dividend / divisor for dividend, divisor in zip(dividends, divisors) if divisor]
    return [
        measured[figure]
        for measured in result["measurements"]
        if measured["row"] == row and measured["side"] == side and figure in measured
    ]


def both(result, line):
    """Returns the values of the two columns of a line of goals.py or fleet_goals.py."""
    peer = "mosquitto" if line.row.startswith("fleet_") else "kafka"
    is_on_off = any(line.name == other.name for other in goals.ON_OFF_LINES)
    return [values(result, line.row, side, line.figure) for side in (("on", "off") if is_on_off else ("highwater", peer))]


def steps_of(result, rows, figure=None):
    """Returns the steps that measured `rows`, or only their `figure`."""
    return [result["steps"][one["step"]] for one in result["measurements"]
            if one["row"] in rows and (figure is None or figure in one)]


def runs_of(result, rows, figure=None):
    return sorted({step["run"] for step in steps_of(result, rows, figure)}, key=int)


def run_of(result, row, figure=None):
    return ", ".join(runs_of(result, [row], figure)) or "-"


def number(value):
    return f"{value:,.0f}" if abs(value) >= 100 else f"{value:.3g}"


def cell(found):
    if not found:
        return "-"
    middle = number(statistics.median(found))
    if len(found) == 1 or min(found) == max(found):
        return middle
    return f"{middle} ({number(min(found))}-{number(max(found))})"


def quotient(ours, theirs):
    """Returns the ratio of the medians, or None if there is none."""
    if ours and theirs and statistics.median(theirs):
        return statistics.median(ours) / statistics.median(theirs)
    return None


def advantage(line, ours, theirs):
    """Returns how many times better Highwater is, or None."""
    return (quotient(ours, theirs) if line.higher_is_better else quotient(theirs, ours)) or None


def comparison(line, ours, theirs):
    if not (times := advantage(line, ours, theirs)):
        return "-"
    factor = max(times, 1 / times)
    if factor < EQUAL_FACTOR:
        return "about equal"
    return f"{factor:.{1 if factor < 10 else 0}f}x {'better' if times > 1 else 'worse'}"


def cells(ours, theirs):
    ratio = quotient(ours, theirs)
    return [cell(ours), cell(theirs), "-" if ratio is None else f"{ratio:.{3 if ratio < 0.1 else 2}f}x"]


def render(head, rows):
    """Returns the lines of a Markdown table after an empty line, or none if there are no rows."""
    if not rows:
        return []
    return ["", f"| {' | '.join(head)} |", "|---" * len(head) + "|", *(f"| {' | '.join(row)} |" for row in rows)]


def kafka_peer(result):
    """Returns the name of the broker that the Kafka rows compare with."""
    has_baseline = any(measured["side"] == "baseline" for measured in result["measurements"])
    return "baseline" if has_baseline else "Kafka"


def kafka_table(result):
    peer = kafka_peer(result)
    tolerance = BASELINE_TOLERANCE if peer == "baseline" else 0
    rows = []
    # The goals are relative to Kafka, so a comparison with another build shows the published lines here.
    published = [(*line[:4], line.higher_is_better) for line in goals.BROKER_LINES if peer == "baseline"]
    for row, figure, words, unit, more in published + LINES:
        ours, theirs = (values(result, row, side, figure) for side in ("highwater", peer.lower()))
        if not ours and not theirs:
            continue
        ratio = quotient(ours, theirs)
        lost = ratio is not None and (ratio < 1 - tolerance if more else ratio > 1 + tolerance)
        rows.append([words, unit, *cells(ours, theirs), "loses" if lost and not words.startswith("(") else ""])
    return render(["row", "unit", "Highwater", peer, "ratio", ""], rows)


def is_met(goal, ours, theirs):
    """Whether Highwater's median meets the goal; None if it was not measured."""
    subject, operator, bound = goal
    found = quotient(ours, theirs) if subject == "ratio" else statistics.median(ours) if ours else None
    if subject == "difference":
        found = found - statistics.median(theirs) if ours and theirs else None
    if found is None:
        return None
    return found >= bound if operator == ">=" else found <= bound


def judge(result, line, columns=None):
    """Returns the cells for the goal of `line` and for whether it is met."""
    if line.goal is None:
        return ["", ""]
    ours, theirs = columns or both(result, line)
    subject, operator, bound = line.goal
    goal = f"{operator} {bound}" + {"ratio": "x", "difference": " more", "value": ""}[subject]
    is_reached = is_met(line.goal, ours, theirs)
    return [goal, {True: "reached", False: "missed", None: "not measured"}[is_reached]]


def goal_table(result, lines, peer, subject="Highwater"):
    rows = []
    for line in map(goals.Line._make, lines):
        columns = [values(result, line.row, side.lower(), line.figure) for side in (subject, peer)]
        if any(columns):
            rows.append([line.description, line.unit, *cells(*columns), *judge(result, line, columns)])
    return render(["row", "unit", subject, peer, "ratio", "goal", ""], rows)


def mqtt_publish_table(result, row="mqtt_publish"):
    names = {"highwater": "**Highwater** (fsync)", "mosquitto": "mosquitto", "nats": "NATS",
             "nats_sync": "NATS with `sync_interval: always` (fsync)", "rabbitmq": "RabbitMQ with quorum queues (fsync)"}
    figures = {"messages_s": "deliveries/s" if row == "mqtt_deliver" else "messages/s", "p99_ms": "PUBACK p99, ms",
               "broker_cpu_s_mrec": "CPU per message, µs"}
    rows = [[str(window), name, *map(cell, found)] for window in mqtt.WINDOWS for side, name in names.items()
            if any(found := [values(result, f"{row}_{window}", side, figure) for figure in figures])]
    return render(["in flight per publisher", "broker", *figures.values()], rows)


def fleet_table(result):
    rows = []
    for heading, lines in fleet_goals.SECTIONS.items():
        if measured := [line for line in lines if any(both(result, line))]:
            scale = min(result["runs"][name]["fleet_scale"] for name in runs_of(result, {line.row for line in measured}))
            rows.append([f"**{heading}**" + (f", at {scale:g} times the load" if scale != 1 else ""), *[""] * 6])
            rows += [[line.description, line.unit, *map(cell, both(result, line)), *judge(result, line),
                      run_of(result, line.row)] for line in measured]
    return render(["", "unit", "Highwater", "mosquitto", "goal", "", "run"], rows)


def step_table(result):
    rows = [[f"`{name}`", step["run"], str(step["seconds"]), str(step.get("steal_percent", "-")),
             " ".join(step.get("error", "").split())[:200]] for name, step in result["steps"].items()]
    return render(["row", "run", "seconds", "steal time, %", "error"], rows)


def run_table(result):
    rows = []
    for name, facts in result["runs"].items():
        sides = {one["side"] for one in result["measurements"] if result["steps"][one["step"]]["run"] == name}
        peers = ", ".join(facts.get(peer, peer) for peer in ("kafka", "mosquitto", "nats", "rabbitmq") if peer in sides)
        rows.append([name, facts["date"], facts["commit"], peers or "-",
                     f"{facts['cores']} cores ({facts['cpu']}), {facts['memory_gib']} GiB, {facts['file_system']}, "
                     f"Linux {facts['kernel']}"])
    return render(["run", "date", "Highwater's commit", "compared with", "machine"], rows)


def markdown(result):
    """Renders the tables and the run details as Markdown."""
    lines = [
        *(f"Run {name}: load average at the start {facts['load_average']}, nice {facts['nice']}. Bursts of {facts['seconds']} s "
          f"or {facts['burst_mb']} MB, sustained loads of {facts.get('sustained_seconds', 0)} s, {facts['pairs']} pairs; median (least-most)."
          for name, facts in result["runs"].items()),
        *run_table(result),
        *goal_table(result, goals.BROKER_LINES if kafka_peer(result) == "Kafka" else [], "Kafka"),
        *goal_table(result, goals.ON_OFF_LINES, "off", "on"),
        *kafka_table(result),
        *goal_table(result, TXN_AND_COMPACTION_LINES, kafka_peer(result)),
        *goal_table(result, SECURITY_LINES, kafka_peer(result)),
        *goal_table(result, METRICS_LINES, kafka_peer(result)),
        *goal_table(result, MQTT_LINES, "mosquitto"),
        *mqtt_publish_table(result),
        *mqtt_publish_table(result, "mqtt_deliver"),
        *fleet_table(result),
        *step_table(result),
    ]
    return "\n".join(lines) + "\n"
