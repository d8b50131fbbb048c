"""Writes the pages and charts from the results of the published runs."""

import pathlib
import statistics
import string
import sys
import tomllib

import charts
import fleet_goals
import goals
import journal_limits
import machine
import users_page
from table import fleet_table, judge, number, render, values

EXPLANATIONS = pathlib.Path(__file__).with_name("explanations.toml")
LINES = goals.BROKER_LINES + goals.ON_OFF_LINES
LIMIT_LINES = machine.LINES + journal_limits.LINES


def limits(result):
    """Returns the formatted limits of the machine by metric."""
    return {figure: number(statistics.median(found)) for _, *figures in LIMIT_LINES for figure, _ in figures
            if (found := values(result, "machine", "machine", figure))}


def missed_goals(result, lines):
    """Returns a section in which each of `lines` that misses its goal is in exactly one paragraph."""
    known = {line.name for line in LINES + fleet_goals.LINES}
    paragraphs, missed = [], {line.name: line.description for line in lines if judge(result, line)[1] == "missed"}
    for entry in tomllib.loads(EXPLANATIONS.read_text()).get("explanation", []):
        if unknown := set(entry["lines"]) - known:
            sys.exit(f"{EXPLANATIONS.name}: unknown or repeated lines {sorted(unknown)}")
        known -= set(entry["lines"])
        if names := [missed.pop(name) for name in entry["lines"] if name in missed]:
            text = string.Template(" ".join(entry["text"].split())).safe_substitute(limits(result))
            paragraphs += ["", f"**{entry.get('title') or '; '.join(names)}.** {text}"]
    for name, description in missed.items():
        print(f"{EXPLANATIONS.name} does not explain {name}", file=sys.stderr)
        paragraphs += ["", f"**{description}.** Not explained yet."]
    return ["", "## Missed goals", *paragraphs] if paragraphs else []


def goals_page(result):
    measured = limits(result)
    verdicts = [judge(result, line)[1] for line in LINES if line.goal]
    limit_rows = [[name, ", ".join(f"{measured.get(figure, '-')} {unit}" for figure, unit in figures)] for name, *figures in LIMIT_LINES]
    return [
        "# Performance goals",
        "",
        f"The [benchmarks](../users/benchmarks.md) reach {verdicts.count('reached')} of our {len(verdicts)} goals. "
        "`python3 benches/compare --from-json` prints each goal with its result.",
        "",
        "## Limits of the machine, without a broker",
        *render(["operation", "limit"], limit_rows),
        *missed_goals(result, LINES),
    ]


def fleet_page(result):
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
        *missed_goals(result, goals.with_headings(fleet_goals.SECTIONS)),
    ]


def document(sources, lines):
    return "\n".join([f"<!-- Written by `benches/compare --publish`. Edit benches/compare/{sources} instead. -->", *lines, ""])


def write(result, docs):
    """Writes the pages and the charts below the directory `docs`."""
    files = {
        "users/benchmarks.md": document("users_page.py", users_page.page(result)),
        "users/benchmarks/more.md": document("users_page.py", users_page.more_page(result)),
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
