"""Times commands and requests with default settings, on a small and a large input, beside a peer.

    python3 benches/features                       # all tasks
    python3 benches/features export import --baseline OLD

The ratio is the peer's cost divided by Highwater's. Each task has new brokers, and the median of alternating runs.
"""

import argparse
import os
import statistics
from pathlib import Path

import files
import records
import topics
from harness.launcher import Launcher
from sides import Side, Task

TASKS = {task.name: task for task in (*topics.TASKS, *records.TASKS, *files.TASKS)}


def compare(task: Task, highwater: Path, baseline: Path | None, runs: int) -> None:
    """Prints a row for each size of `task`."""
    with Launcher(highwater) as launcher:
        sides = [Side(launcher, "highwater", highwater, is_kafka=False),
                 Side(launcher, "peer", baseline or highwater, is_kafka=not baseline)]
        for side in sides:
            task.measure(side, task.sizes[0])
        for size in task.sizes:
            costs: dict[Side, list[float]] = {side: [] for side in sides}
            for run in range(runs):
                for side in reversed(sides) if run % 2 else sides:
                    costs[side].append(task.measure(side, size))
            ours, peer = map(statistics.median, costs.values())
            print(f"| {task.name} | {size:,} {task.size_unit} | {task.unit} | {ours:.3f} | {peer:.3f} | {peer / ours:.2f} "
                  f"| {'the baseline' if baseline else task.peer} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("tasks", nargs="*", choices=TASKS, metavar="TASK", help=", ".join(TASKS))
    target = Path(os.environ.get("CARGO_TARGET_DIR", Path(__file__).resolve().parents[2] / "target"))
    parser.add_argument("--highwater", type=Path, default=target / "release/highwater")
    parser.add_argument("--baseline", type=Path, help="another Highwater binary, which replaces the peers")
    parser.add_argument("--runs", type=int, default=3, help="measurements of each side and size, after one warm-up")
    options = parser.parse_args()
    print("| task | input | unit | Highwater | peer | ratio | peer |\n|---|---|---|---|---|---|---|")
    for name in options.tasks or TASKS:
        compare(TASKS[name], options.highwater.resolve(), options.baseline and options.baseline.resolve(), options.runs)
