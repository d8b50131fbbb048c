"""The rows of the published run, and the page that is written from its results."""

import pathlib
import statistics
import string
import sys
import tomllib

import charts
import goals
import machine
from table import cells, failure_table, is_met, judge, number, render, values

# The first rows need brokers of their own; the others share one warm Kafka.
ROWS = ("machine", "replication", "start", "restart", "produce", "produce_sync_many", "requests", "e2e", "e2e_loaded",
        "fetch", "fetch_cold", "logs", "packing", "sweeps", "produce_partitions")
# These vary most, so they get further A B B A rounds while time remains.
REPEATED = ("produce", "e2e_loaded", "fetch_cold", "packing", "produce_sync_many", "e2e", "requests",
            "produce_partitions", "fetch")
REPEATS_MAX = 2
# No repeat starts that would end later than this, which leaves a margin to the limit of 22 minutes.
SECONDS_MAX = 21 * 60

EXPLANATIONS = pathlib.Path(__file__).with_name("explanations.toml")
KAFKA_SIDES, FEATURE_SIDES = ("highwater", "kafka"), ("on", "off")


def both(result, line):
    sides = FEATURE_SIDES if line in goals.FEATURE_LINES else KAFKA_SIDES
    return [values(result, line.row, side, line.figure) for side in sides]


def table_row(result, line):
    ours, theirs = both(result, line)
    goal, verdict = judge(line.goal, ours, theirs)
    if line.goal and line.goal[0] == "value":
        goal += f" {line.unit}"
    return [line.description, line.unit, *cells(ours, theirs), goal, f"**{verdict}**" if verdict == "missed" else verdict]


def limits(result):
    """Returns the formatted limits of the machine by metric."""
    return {figure: number(statistics.median(found)) for _, *figures in machine.LINES for figure, _ in figures
            if (found := values(result, "machine", "machine", figure))}


def explanations(result, missed):
    """Returns a list item for each explanation of a `missed` line, and one for the lines that have none."""
    known = {line.name for line in goals.KAFKA_LINES + goals.FEATURE_LINES}
    headings = {line: f"{heading}, " for heading, lines in goals.SECTIONS.items() for line in lines}
    items, unexplained = [], list(missed)

    def names(lines):
        return "; ".join(headings.get(line, "") + line.description for line in lines)

    for entry in tomllib.loads(EXPLANATIONS.read_text()).get("explanation", []):
        if unknown := set(entry["lines"]) - known:
            sys.exit(f"{EXPLANATIONS.name}: unknown lines {sorted(unknown)}")
        if lines := [line for line in missed if line.name in entry["lines"]]:
            text = string.Template(" ".join(entry["text"].split())).safe_substitute(limits(result))
            items.append(f"- **{names(lines)}.** {text}")
            unexplained = [line for line in unexplained if line not in lines]
    if unexplained:
        print(f"{EXPLANATIONS.name} does not explain: {[line.name for line in unexplained]}", file=sys.stderr)
        items.append(f"- **Not explained yet:** {names(unexplained)}.")
    return items


def page(result):
    facts, measured = result["facts"], limits(result)
    verdicts = {line: is_met(line.goal, *both(result, line))
                for line in goals.KAFKA_LINES + goals.FEATURE_LINES if line.goal}
    missed = [line for line, verdict in verdicts.items() if verdict is False]
    kafka_rows = [row for heading, lines in goals.SECTIONS.items()
                  for row in ([f"**{heading}**", *[""] * 6], *(table_row(result, line) for line in lines))]
    limit_rows = [[name, ", ".join(f"{measured.get(figure, '-')} {unit}" for figure, unit in figures)]
                  for name, *figures in machine.LINES]
    lateness = [number(statistics.median(found)) if (found := values(result, "e2e_loaded", side, "late_p99_ms")) else "-"
                for side in KAFKA_SIDES]
    return "\n".join([
        "<!-- Written by `benches/compare --publish`. Edit benches/compare/publish.py or explanations.toml instead. -->",
        "# Benchmarks",
        "",
        f"Highwater at commit {facts['commit']} against {facts['kafka']}, measured in one run on {facts['date']}. The machine has",
        f"{facts['cores']} cores ({facts['cpu']}), {facts['memory_gib']} GiB of memory, {facts['file_system']} and Linux "
        f"{facts['kernel']}; the load generator shares it with the broker.",
        f"**{sum(verdict is True for verdict in verdicts.values())} of {len(verdicts)} goals are reached.** See also the "
        "[method](../contributors/benchmarking.md), [every measurement](benchmarks/results.json) and the",
        "[results for clusters, transactions, compaction, MQTT and TLS](benchmarks/features.md).",
        "",
        "![Highwater relative to Kafka in each row of the table below](benchmarks/ratios.svg)",
        "",
        "## Results",
        "One node, one replica and no fsync, unless stated otherwise. Values are the median (min-max) of the runs, ratios are Highwater's median",
        f"divided by Kafka's, and CPU is the broker's own. The JSON logs are {facts['logs_mb']} MB before compression, in one partition, packed without the default delay.",
        *render(["", "unit", "Highwater", "Kafka", "ratio", "goal", ""], kafka_rows),
        "",
        f"In the end-to-end row with writes, the generator itself sent late by {lateness[0]} ms (Highwater) and {lateness[1]} ms (Kafka) "
        "at p99, which is included above.",
        "",
        "Highwater with a feature on (the default) and off, for JSON logs sent with zstd. At full speed there is little idle CPU time, so few "
        "segments are packed. For replication, three brokers share the machine.",
        *render(["", "unit", "on", "off", "ratio", "goal", ""], [table_row(result, line) for line in goals.FEATURE_LINES]),
        *failure_table(result),
        "",
        "## Cost against partitions, connections and record size",
        "![Broker CPU against partitions, connections and record size](benchmarks/costs.svg)",
        "",
        "## Limits of the machine",
        "Measured in the same run, without a broker.",
        *render(["operation", "limit"], limit_rows),
        *(["", "## Missed goals", *explanations(result, missed)] if missed else []),
        "",
    ])


def write(result, docs):
    """Writes benchmarks.md and its charts into the directory `docs`."""
    (docs / "benchmarks").mkdir(parents=True, exist_ok=True)
    (docs / "benchmarks.md").write_text(page(result))
    (docs / "benchmarks/ratios.svg").write_text(charts.ratios(result))
    (docs / "benchmarks/costs.svg").write_text(charts.costs(result))
    print(f"wrote {docs / 'benchmarks.md'}", file=sys.stderr)
