"""Times commands and requests with default settings, on a small and a large input, beside a peer.

    python3 benches/features                       # all tasks
    python3 benches/features 'mqtt_*' export --baseline OLD

The ratio is the peer's cost divided by Highwater's. A cost is the median of alternating runs.
Exit code 1 if a row of over 50 ms is below 0.5, or has grown twice as much as its input.
"""

import argparse
import fnmatch
import os
import statistics
import sys
from pathlib import Path

import commands
import files
import history
import http_api
import links
import mqtt
import records
import requests_of_kafka
import topics
from harness.launcher import Launcher
from sides import Fixture, Side, Task

MODULES = (topics, records, files, links, mqtt, requests_of_kafka, commands, http_api, history)
TASKS = [task for module in MODULES for task in module.TASKS]
RATIO_MIN, COST_MIN = 0.5, 0.05


def measure(task: Task, sides: list[Side], size: int, runs: int) -> list[float]:
    costs: dict[Side, list[float]] = {side: [] for side in sides}
    for run in range(runs):
        for side in reversed(sides) if run % 2 else sides:
            costs[side].append(task.measure(side, size))
    return [statistics.median(one) for one in costs.values()]


def compare(tasks: list[Task], options: argparse.Namespace) -> bool:
    """Prints a row for each size of `tasks`, which share their brokers. Returns whether all reach the goals."""
    fixture, is_good = tasks[0].fixture or Fixture(), True
    first: dict[str, float] = {}
    peer = None if options.baseline else next((task.peer for task in tasks if task.peer), None)
    with Launcher(options.highwater) as launcher:
        all_sides = [Side(launcher, "highwater", options.highwater, None, fixture)]
        if options.baseline or peer:
            all_sides.append(Side(launcher, "peer", options.baseline or options.highwater, peer, fixture))
        for step in range(2):
            for side in all_sides:
                fixture.fill(side, tasks[0].sizes[step])
                side.filled = tasks[0].sizes[step]
            for task in tasks:
                sides, size = all_sides if options.baseline or task.peer else all_sides[:1], task.sizes[step]
                if step == 0:
                    measure(task, sides, size, 1)
                ours, *theirs = measure(task, sides, size, options.runs)
                growth = ours / max(first.setdefault(task.name, ours), COST_MIN / 10) * task.sizes[0] / size
                is_slow = bool(theirs) and theirs[0] < RATIO_MIN * ours and not task.skipped_work and not options.baseline
                miss = "" if ours <= COST_MIN else "; **too slow**" if is_slow else "; **grows**" if step and growth > 2 else ""
                is_good &= not miss
                compared = "the baseline" if options.baseline else ", ".join(filter(None, (task.compared, task.skipped_work)))
                figures = f"{theirs[0]:.3f} | {theirs[0] / ours:.2f}" if theirs else " | "
                print(f"| {task.name} | {size:,} {task.size_unit} | {task.unit} | {ours:.3f} | {figures} | {compared}{miss} |", flush=True)
    return is_good


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("tasks", nargs="*", default=["*"], metavar="PATTERN", help=", ".join(task.name for task in TASKS))
    target = Path(os.environ.get("CARGO_TARGET_DIR", Path(__file__).resolve().parents[2] / "target"))
    parser.add_argument("--highwater", type=lambda text: Path(text).resolve(), default=target / "release/highwater")
    parser.add_argument("--baseline", type=lambda text: Path(text).resolve(), help="another Highwater binary, which replaces the peers")
    parser.add_argument("--runs", type=int, default=3, help="measurements of each side and size, after one warm-up")
    options = parser.parse_args()
    for pattern in options.tasks:
        if not fnmatch.filter([task.name for task in TASKS], pattern):
            parser.error(f"no task matches {pattern}")
    chosen = [task for task in TASKS if any(fnmatch.fnmatch(task.name, pattern) for pattern in options.tasks)]
    groups: dict[Fixture | str, list[Task]] = {}
    for task in chosen:
        groups.setdefault(task.fixture or task.name, []).append(task)
    print("| task | input | unit | Highwater | peer | ratio | peer |\n|---|---|---|---|---|---|---|")
    results = [compare(tasks, options) for tasks in groups.values()]
    sys.exit(0 if all(results) else 1)
