"""Benchmarks Highwater against Apache Kafka and mosquitto and writes the tables in docs/benchmarks.md.

Both brokers run in the same session under the same load generator. Each row runs in A B B A order, so background
load affects both equally. Kafka is warmed up until its CPU cost is stable.

    cargo build --release -p highwater -p highwater-benches
    KAFKA_PEER=.../kafka-peer python3 benches/compare --json results.json --markdown table.md

KAFKA_PEER names a script with `start DIR PORT [KEY=VALUE...]` and `stop DIR`, which leaves the
broker's process id in DIR/pid. Without it only Highwater is measured.

    python3 benches/compare --rows mqtt --quick                           # beside mosquitto
    python3 benches/compare --rows produce,fetch --quick --baseline OLD   # beside another build
"""

import argparse
import json
import os
import pathlib
import shutil
import subprocess
import sys
import tempfile

import brokers
import facts
import mqtt
import rows
import table


def arguments():
    parser = argparse.ArgumentParser(
        prog="compare", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    target = pathlib.Path(os.environ.get("CARGO_TARGET_DIR", "target")) / "release"
    parser.add_argument("--highwater", default=str(target / "highwater"))
    parser.add_argument("--load", default=str(target / "highwater-load"))
    parser.add_argument("--kafka-peer", default=os.environ.get("KAFKA_PEER"))
    parser.add_argument("--baseline", help="another Highwater binary to compare with, instead of Kafka")
    parser.add_argument("--mosquitto", default=shutil.which("mosquitto") or shutil.which("/usr/sbin/mosquitto"),
                        help="the broker that the MQTT rows compare with (default: the installed one, if any)")
    parser.add_argument("--dir", help="data directory for both brokers (default: a temporary directory)")
    parser.add_argument("--rows", help="comma-separated names; see --list; mqtt stands for all MQTT rows")
    parser.add_argument("--list", action="store_true", help="list the rows and exit")
    parser.add_argument("--quick", action="store_true", help="shorter bursts and a short warm-up of Highwater")
    parser.add_argument("--seconds", type=float, help="duration of one burst (default: 3, or 1.5 with --quick)")
    parser.add_argument("--burst-mb", type=int, default=800, help="maximum MB per burst")
    parser.add_argument("--rounds", type=int, default=1, help="number of A B B A rounds")
    parser.add_argument("--restart-mb", type=int, default=1024, help="MB written before the crash restart")
    parser.add_argument("--behind-mb", type=int, default=5369, help="follower lag in MB for the catch-up row")
    parser.add_argument("--compaction-mb", type=int, default=1000,
                        help="MB of values in the compaction row, with 1,000 keys per MB")
    parser.add_argument("--starts", type=int, default=3, help="cold starts per broker")
    parser.add_argument("--nice", type=int, default=0,
                        help="priority of both brokers and the generator on a shared machine; "
                             "below 0 needs root")
    parser.add_argument("--json", help="write every measurement here")
    parser.add_argument("--markdown", help="write the table here")
    parser.add_argument("--from-json", help="render the table from an earlier run without running anything")
    options = parser.parse_args()
    options.seconds = options.seconds or (1.5 if options.quick else 3.0)
    return options


def prefer(nice):
    """Sets the scheduling priority of this process and its children.

    Linux also weighs sessions against each other, so this program gets a session of its own with
    the same priority."""
    if nice == 0:
        return
    os.nice(nice)
    try:
        os.setsid()
        pathlib.Path("/proc/self/autogroup").write_text(str(nice))
    except OSError as error:
        print(f"cannot set the autogroup priority: {error}", file=sys.stderr)


def run(options, names, directory):
    bench = rows.Bench(options, directory)
    try:
        for name in names:
            print(f"== {name}", file=sys.stderr, flush=True)
            try:
                rows.ROWS[name](bench)
            except (brokers.Failed, OSError, subprocess.SubprocessError) as error:
                # Record a failed row and continue with the others.
                bench.failures.append({"row": name, "error": str(error)})
                print(f"   {name}: {error}", file=sys.stderr, flush=True)
    finally:
        bench.stop()
    return {
        "facts": facts.gather(options),
        "measurements": bench.measurements,
        "failures": bench.failures,
    }


def main():
    options = arguments()
    if options.list:
        for name, row in rows.ROWS.items():
            print(f"{name:16} {row.__doc__.splitlines()[0]}")
        return
    if options.from_json:
        result = json.loads(pathlib.Path(options.from_json).read_text())
    else:
        names = options.rows.split(",") if options.rows else list(rows.ROWS)
        if "mqtt" in names:
            names.remove("mqtt")
            names += [row.__name__ for row in mqtt.ROWS]
        unknown = [name for name in names if name not in rows.ROWS]
        if unknown:
            sys.exit(f"unknown rows: {', '.join(unknown)}; --list shows all")
        prefer(options.nice)
        with tempfile.TemporaryDirectory(dir=options.dir, prefix="compare-") as directory:
            result = run(options, names, pathlib.Path(directory))
    if options.json:
        pathlib.Path(options.json).write_text(json.dumps(result, indent=1) + "\n")
    text = table.markdown(result)
    if options.markdown:
        pathlib.Path(options.markdown).write_text(text)
    print(text)


main()
