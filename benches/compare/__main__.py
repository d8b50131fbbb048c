"""Benchmarks Highwater against Apache Kafka, mosquitto, NATS and RabbitMQ; docs/contributors/benchmarking.md describes the method.

    cargo build --release -p highwater -p highwater-benches
    python3 benches/compare --publish                 # measures, and writes docs/users/benchmarks.md
    python3 benches/compare --publish --from-json     # writes it again from the last results
    python3 benches/compare --publish --rows more     # measures the optional rows, and keeps the others' results
    python3 benches/compare --rows produce,e2e        # some rows, printed as a table
    python3 benches/compare --rows produce,fetch --quick --baseline OLD   # against another build

Maven fetches Kafka on first use.
"""

import argparse
import contextlib
import json
import os
import pathlib
import shutil
import signal
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[2] / "tests"))

import facts
import fleet
import mqtt
import publish
import rows
import table
from bench import Bench
from harness import mosquitto
from harness.launcher import Launcher
from harness.loop_device import LoopDevice
from kafka import ROOT
from run import Run

# Sizes for --smoke.
SMOKE = {"seconds": 0.3, "burst_mb": 1000, "read_mb": 100, "logs_mb": 40, "restart_mb": 70, "pairs": 1, "deletion_mib": 64,
         "behind_mb": 50, "compaction_mb": 20, "journal_mib": 4, "device_seconds": 5, "steady_seconds": 2, "fleet_scale": 0.01,
         "sustained_seconds": 1}
SUSTAINED_SECONDS = 60
# Names that stand for several rows.
GROUPS = {"default": rows.DEFAULT, "more": rows.MORE, "mqtt": mqtt.ROWS, "fleet": fleet.ROWS}
CLIENTS = pathlib.Path(os.environ.get("HIGHWATER_CLIENTS") or pathlib.Path.home() / ".cache/highwater-clients")


def program(name: str) -> str:
    """A broker runs in its own directory, so a relative path would not work. An empty name omits the broker."""
    return name and os.path.abspath(shutil.which(name) or name)


def arguments():
    parser = argparse.ArgumentParser(
        prog="compare", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    target = pathlib.Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")) / "release"
    parser.add_argument("--publish", action="store_true",
                        help="run the default rows that this binary has no results for, or else --rows, and write "
                             "the pages; other rows keep their earlier results")
    parser.add_argument("--docs", type=pathlib.Path, default=ROOT / "docs", help="where --publish writes")
    parser.add_argument("--highwater", type=os.path.abspath, default=str(target / "highwater"))
    parser.add_argument("--load", default=str(target / "highwater-load"))
    parser.add_argument("--no-kafka", dest="kafka", action="store_false", help="measure Highwater only")
    parser.add_argument("--baseline", type=os.path.abspath, help="another Highwater binary to compare with, instead of Kafka")
    parser.add_argument("--mosquitto", type=program, default=shutil.which(mosquitto.BINARY),
                        help="the broker that the MQTT rows compare with (default: the installed one, if any)")
    parser.add_argument("--nats", type=program, default=shutil.which(CLIENTS / "bin/nats-server"),
                        help="the NATS server for mqtt_publish (default: that of tests/clients/setup --only nats, if any)")
    parser.add_argument("--rabbitmq", type=lambda name: name and pathlib.Path(name).resolve(),
                        default=CLIENTS / "rabbitmq" if (CLIENTS / "rabbitmq").exists() else None,
                        help="the conda environment of RabbitMQ for mqtt_deliver (default: that of tests/clients/setup --only rabbitmq, if any)")
    parser.add_argument("--journalled-ext4", action="store_true",
                        help="run on a new ext4 file system with a journal, on a loop device in --dir; needs root")
    parser.add_argument("--slow-fsync", action="store_true",
                        help="delay each fsync and synchronous write of the brokers by 1 ms, as on a cloud volume; omits NATS")
    parser.add_argument("--dir", help="data directory for both brokers (default: a temporary directory)")
    parser.add_argument("--rows", help=f"comma-separated rows (see --list) or groups of rows: {', '.join(GROUPS)}")
    parser.add_argument("--list", action="store_true", help="list the rows and exit")
    parser.add_argument("--quick", action="store_true", help="shorter and fewer measurements")
    parser.add_argument("--smoke", action="store_true", help="tiny sizes and a cold Kafka, to check that rows work")
    parser.add_argument("--seconds", type=float, help="duration of one burst (default: 3, or 1.5 with --quick)")
    parser.add_argument("--sustained-seconds", type=float,
                        help=f"duration of a sustained load; 0 measures only the bursts (default: {SUSTAINED_SECONDS}, or 10 with --quick)")
    parser.add_argument("--burst-mb", type=int, default=8000, help="maximum MB per burst")
    parser.add_argument("--pairs", type=int, help="measurements of each broker in a row (default: 3, or 2 with --quick)")
    parser.add_argument("--read-mb", type=int, default=1000, help="MB in the topics of the fetch rows")
    parser.add_argument("--logs-mb", type=int, default=200, help="MB of JSON logs in the rows that count bytes")
    parser.add_argument("--restart-mb", type=int, default=1024, help="MB written before the crash restart")
    parser.add_argument("--behind-mb", type=int, default=5369, help="follower lag in MB for the catch-up row")
    parser.add_argument("--compaction-mb", type=int, default=1000,
                        help="MB of values in the compaction row, with 1,000 keys per MB")
    parser.add_argument("--journal-mib", type=int, default=256,
                        help="size of a full journal; warm-ups and some optional rows write a multiple of it")
    parser.add_argument("--device-seconds", type=int, default=300, help="time for which device writes are counted")
    parser.add_argument("--steady-seconds", type=int, default=180, help="duration of the writes in compressed_steady")
    parser.add_argument("--fleet-scale", type=float,
                        help="factor for the sizes of the fleet rows (default: 1, or 0.1 with --quick)")
    parser.add_argument("--deletion-mib", type=int, default=3072, help="MiB that the deletion row deletes on each node")
    parser.add_argument("--nice", type=int, default=0,
                        help="priority of both brokers and the generator on a shared machine; "
                             "below 0 needs root")
    parser.add_argument("--json", type=pathlib.Path,
                        help="write every measurement here (with --publish: DOCS/users/benchmarks/results.json)")
    parser.add_argument("--markdown", help="write the table here")
    parser.add_argument("--from-json", nargs="?", const=True, metavar="FILE",
                        help="render the results of an earlier run without running anything")
    if parser.parse_args().smoke:
        parser.set_defaults(quick=True, **SMOKE)
    options = parser.parse_args()
    options.seconds = options.seconds or (1.5 if options.quick else 3.0)
    if options.sustained_seconds is None:
        options.sustained_seconds = 10 if options.quick else SUSTAINED_SECONDS
    options.pairs = options.pairs or (2 if options.quick else 3)
    options.fleet_scale = options.fleet_scale or (0.1 if options.quick else 1)
    options.kafka = options.kafka and not options.baseline
    if options.publish and not options.kafka:
        parser.error("--publish compares with Kafka")
    if options.publish and not options.from_json and not (options.mosquitto and options.nats and options.rabbitmq):
        parser.error("--publish compares with mosquitto, NATS and RabbitMQ; run tests/clients/setup with --only nats and with --only rabbitmq")
    is_shortened = options.quick or options.fleet_scale != 1 or options.sustained_seconds < SUSTAINED_SECONDS
    if options.publish and (is_shortened or options.journalled_ext4 or options.slow_fsync) and options.docs == ROOT / "docs":
        parser.error("a shortened run or one on a modified disk must not replace the published page; name another directory with --docs")
    if options.slow_fsync:
        # A Go program makes its system calls without the C library, so it would not be delayed.
        options.nats = None
    if options.publish or options.from_json is True:
        options.json = options.json or options.docs / "users/benchmarks/results.json"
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


def row_names(options):
    names = (options.rows or "default").split(",")
    names = [one for name in names for one in [row.__name__ for row in GROUPS.get(name, ())] or [name]]
    if unknown := [name for name in names if name not in rows.ROWS]:
        sys.exit(f"unknown rows: {', '.join(unknown)}; --list shows all")
    return names


def measure(options):
    names = row_names(options)
    prefer(options.nice)
    # So that the brokers are stopped and their data is removed.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    with contextlib.ExitStack() as stack:
        launcher = stack.enter_context(Launcher(options.highwater, parent=options.dir))
        directory = launcher.directory.resolve()
        if options.journalled_ext4:
            directory = stack.enter_context(LoopDevice(directory, "24G")).path
        run = Run(facts.gather(options, directory), options.json, resume=options.publish)
        bench = Bench(options, launcher, directory)
        stack.callback(bench.stop)
        for name in names:
            if options.rows or not run.is_done(name):
                run.step(bench, name)
    return run.result()


def main():
    options = arguments()
    if options.list:
        for name, row in rows.ROWS.items():
            print(f"{name:20} {row.__doc__.splitlines()[0]}")
        return
    if options.from_json:
        result = json.loads(pathlib.Path(options.json if options.from_json is True else options.from_json).read_text())
    else:
        result = measure(options)
    text = table.markdown(result)
    if options.markdown:
        pathlib.Path(options.markdown).write_text(text)
    if options.publish:
        publish.write(result, options.docs)
    else:
        print(text)
    if result["failures"]:
        sys.exit(f"failed rows: {', '.join(failure['row'] for failure in result['failures'])}")


main()
