"""Writes the page of results and its charts from the results of the published runs."""

import sys

import charts
import goals
import users_page
from table import fleet_table

NOTICE = "<!-- Written by `benches/compare --publish`. Edit benches/compare/users_page.py instead. -->"


def write(result, docs):
    """Writes the page and the charts below the directory `docs`."""
    files = {
        "users/benchmarks.md": "\n".join([NOTICE, *users_page.page(result), ""]),
        "users/benchmarks/installed.svg": charts.ratios(
            result, goals.INSTALLED_SECTIONS, "Default settings: only Highwater fsyncs"),
        "users/benchmarks/ratios.svg": charts.ratios(result, goals.SECTIONS, "With the same durability"),
        "users/benchmarks/costs.svg": charts.costs(result),
    }
    if fleet_table(result):
        files["users/benchmarks/returning-device.svg"] = charts.returning_device(result)
    for name, content in files.items():
        (docs / name).parent.mkdir(parents=True, exist_ok=True)
        (docs / name).write_text(content)
        print(f"wrote {docs / name}", file=sys.stderr)
