"""Runs the scenarios, and compares their results with those recorded from Apache Kafka."""

import argparse
import collections
import concurrent.futures
import contextlib
import json
import re
import signal
import sys
import tempfile
import traceback
from pathlib import Path

from brokers import APACHE_KAFKA, Brokers
from comparison import differences
from context import Context
from scenarios import DEFAULT_PARTS, PARTS, Phase, load_scenarios

HERE = Path(__file__).resolve().parent
JOBS = 6


def accepted_differences():
    patterns = (line.split("#")[0].strip() for line in (HERE / "accepted").read_text().splitlines())
    return [re.compile(pattern) for pattern in patterns if pattern]


def compare(ctx, accepted):
    """Yields the verdict of each case, and prints the failures."""
    for label in ctx.expected | ctx.results:
        name = f"{ctx.name}.{label}"
        found = list(differences(ctx.expected.get(label, "<not recorded>"), ctx.results.get(label, "<not reached>")))
        if not found:
            yield "equal"
        elif label in ctx.results and any(pattern.fullmatch(name) for pattern in accepted):
            yield "accepted"
        else:
            print(f"FAIL {name}: {'; '.join(found[:3])}")
            yield "failed"


def run_scenario(scenario, brokers, arguments):
    """Returns the verdicts of its cases."""
    file = HERE / "expected" / f"{scenario.name}.json"
    expected = json.loads(file.read_text()) if file.exists() and not arguments.record else {}
    with contextlib.closing(Context(scenario.name, brokers, expected)) as ctx:
        try:
            scenario.run(ctx)
        except Exception:  # An unexpected response can cause any exception, and the other scenarios still run.
            print(f"FAIL {scenario.name}: stopped after {len(ctx.results)} cases\n{traceback.format_exc()}")
            return ["failed"]
    if arguments.record:
        lines = [f"  {json.dumps(label)}: {json.dumps(value, ensure_ascii=False)}" for label, value in ctx.results.items()]
        file.write_text("{\n" + ",\n".join(lines) + "\n}\n")
        return ["recorded"] * len(lines)
    return list(compare(ctx, [] if arguments.binary == APACHE_KAFKA else accepted_differences()))


def run_part(scenarios, node_count, arguments):
    """Runs the scenarios on new brokers, and counts the verdicts."""
    counts = collections.Counter(failed=0)
    with (tempfile.TemporaryDirectory(prefix="highwater-conformance-") as directory,
          contextlib.closing(Brokers(arguments.binary, Path(directory), node_count)) as brokers):
        brokers.start()
        for phase in Phase:
            if phase is Phase.CONCURRENT:
                with contextlib.closing(Context("startup", brokers, {})) as ctx:
                    ctx.await_coordinators()
            due = [scenario for scenario in scenarios if scenario.phase is phase]
            with concurrent.futures.ThreadPoolExecutor(JOBS if phase is Phase.CONCURRENT else 1) as pool:
                for verdicts in pool.map(lambda scenario: run_scenario(scenario, brokers, arguments), due):
                    counts.update(verdicts)
    return counts


def main():
    parser = argparse.ArgumentParser(prog="tests/conformance/run", description=__doc__)
    parser.add_argument("binary", help=f"the highwater binary, or {APACHE_KAFKA}")
    parser.add_argument("parts", nargs="*", default=DEFAULT_PARTS, help=f"{', '.join(PARTS)} (default: all but the last)")
    parser.add_argument("--only", default="", metavar="REGEX", help="run the scenarios whose name matches")
    parser.add_argument("--record", action="store_true", help="write the results to expected/ instead of comparing")
    arguments = parser.parse_args()
    if unknown := set(arguments.parts) - set(PARTS):
        parser.error(f"unknown part {min(unknown)}; use {', '.join(PARTS)}")
    if arguments.record and arguments.binary != APACHE_KAFKA:
        parser.error(f"only the responses of {APACHE_KAFKA} can be recorded")
    chosen = [one for one in load_scenarios() if one.part in arguments.parts and re.search(arguments.only, one.name)]
    if not chosen:
        parser.error("no scenario of these parts has such a name")
    # Unwinding stops the brokers.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    failed = 0
    for part in arguments.parts:
        if scenarios := [one for one in chosen if one.part == part]:
            counts = run_part(scenarios, 3 if part == "cluster" else 1, arguments)
            print(f"conformance: {part}: " + ", ".join(f"{count} {verdict}" for verdict, count in sorted(counts.items())))
            failed += counts["failed"]
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
