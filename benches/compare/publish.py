"""The rows of the published run, and the pages that are written from its results."""

import pathlib
import statistics
import string
import sys
import tomllib

import charts
import fleet
import fleet_goals
import goals
import installed
import journal_limits
import machine
import users_page
from table import both, cells, fleet_table, is_met, judge, number, render, run_of, run_table, values

# The first rows need brokers of their own; the others share one warm Kafka.
ROWS = ("machine", "replication", "start", "restart", "device_writes", *(row.__name__ for row in (*fleet.ROWS, *installed.ROWS)),
        "produce", "requests", "e2e", "e2e_loaded",
        "fetch", "fetch_cold", "logs", "packing", "sweeps", "produce_partitions")
# These vary most, so they get further A B B A rounds while time remains.
REPEATED = ("produce", "e2e_loaded", "fetch_cold", "packing", "e2e", "requests",
            "produce_partitions", "fetch")
REPEATS_MAX = 2
# No repeat starts that would end later than this.
SECONDS_MAX = 43 * 60

EXPLANATIONS = pathlib.Path(__file__).with_name("explanations.toml")
LINES = goals.BROKER_LINES + goals.ON_OFF_LINES
LIMIT_LINES = machine.LINES + journal_limits.LINES


def goal_table(result, lines, *columns):
    rows = []
    for line in lines:
        if line.goal:
            goal, verdict = judge(line.goal, *both(result, line))
            rows.append([line.description, line.unit, *cells(*both(result, line)), goal,
                         f"**{verdict}**" if verdict == "missed" else verdict, run_of(result, line.row)])
    return render(["", "unit", *columns, "ratio", "goal", "", "run"], rows)


def limits(result):
    """Returns the formatted limits of the machine by metric."""
    return {figure: number(statistics.median(found)) for _, *figures in LIMIT_LINES for figure, _ in figures
            if (found := values(result, "machine", "machine", figure))}


def explanations(result, missed):
    """Returns a list item for each explanation of a `missed` line, and one for the lines that have none."""
    known = {line.name for line in LINES + fleet_goals.LINES}
    items, unexplained = [], list(missed)

    def names(lines):
        return "; ".join(line.description for line in lines)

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


def goals_page(result):
    measured = limits(result)
    verdicts = {line: is_met(line.goal, *both(result, line)) for line in LINES if line.goal}
    missed = [line for line, verdict in verdicts.items() if verdict is False]
    limit_rows = [[name, ", ".join(f"{measured.get(figure, '-')} {unit}" for figure, unit in figures),
                   run_of(result, "machine", figures[0][0])] for name, *figures in LIMIT_LINES]
    return [
        "# Performance goals",
        "",
        "The project's goals for the [published benchmarks](../users/benchmarks.md), and the profiles and attempts for those that are missed.",
        f"**{sum(verdict is True for verdict in verdicts.values())} of {len(verdicts)} goals are reached.** "
        "The [method](benchmarking.md) describes the rows. The goals of the",
        "[other benchmarks](../users/benchmarks/features.md) are in `benches/compare/table.py`, and are printed with their results.",
        *goal_table(result, goals.BROKER_LINES, "Highwater", "Kafka"),
        "",
        "Highwater with a feature on (the default) and off:",
        *goal_table(result, goals.ON_OFF_LINES, "on", "off"),
        "",
        "## Limits of the machine",
        "Measured without a broker.",
        *render(["operation", "limit", "run"], limit_rows),
        *(["", "## Missed goals", *explanations(result, missed)] if missed else []),
        "",
        "## Runs",
        *run_table(result),
    ]


def fleet_page(result):
    missed = [named for line, named in zip(fleet_goals.LINES, goals.with_headings(fleet_goals.SECTIONS))
              if line.goal and is_met(line.goal, *both(result, line)) is False]
    return [
        "# Benchmarks of an MQTT fleet",
        "",
        "A client should cost what it sends and receives, not what the rest of the fleet does. Each load ran once; see the",
        "[method](../../contributors/benchmarking.md#mqtt-fleet) and the [runs](../benchmarks.md#runs).",
        "",
        "The brokers do not do the same work. **Highwater fsyncs every message and session before it acknowledges them.** mosquitto keeps them in memory,",
        "drops a message that has no subscriber, and is told to save its sessions before each kill -9.",
        "",
        "![Broker CPU for a returning device against the length of the log](returning-device.svg)",
        *fleet_table(result),
        *(["", "## Missed goals", *explanations(result, missed)] if missed else []),
    ]


def document(sources, lines):
    return "\n".join([f"<!-- Written by `benches/compare --publish`. Edit benches/compare/{sources} instead. -->", *lines, ""])


def write(result, docs):
    """Writes the pages and the charts below the directory `docs`."""
    files = {
        "users/benchmarks.md": document("users_page.py", users_page.page(result)),
        "users/benchmarks/installed.svg": charts.ratios(
            result, goals.INSTALLED_SECTIONS, "Default settings: only Highwater fsyncs"),
        "users/benchmarks/ratios.svg": charts.ratios(result, goals.SECTIONS, "With the same durability"),
        "users/benchmarks/costs.svg": charts.costs(result),
        "contributors/performance-goals.md": document("publish.py or explanations.toml", goals_page(result)),
    }
    if fleet_table(result):
        files["users/benchmarks/mqtt-fleet.md"] = document("publish.py or explanations.toml", fleet_page(result))
        files["users/benchmarks/returning-device.svg"] = charts.returning_device(result)
    for name, content in files.items():
        (docs / name).parent.mkdir(parents=True, exist_ok=True)
        (docs / name).write_text(content)
        print(f"wrote {docs / name}", file=sys.stderr)
