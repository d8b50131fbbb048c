"""Cases that run outside Python: a process each, in Node, Rust or Go, on the JVM or a console tool."""

import os
import re
import subprocess
from pathlib import Path

from harness.apache_kafka import NATIVE_ACCESS

from .model import CASES, Case

HERE = Path(__file__).resolve().parent.parent
CACHE = Path(os.environ.get("HIGHWATER_CLIENTS", Path.home() / ".cache/highwater-clients"))
# Short-lived JVMs: no more threads than needed, no time spent on optimising.
JAVA = ["java", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Xmx512m", "-Xshare:auto", NATIVE_ACCESS,
        "-cp", f"{CACHE}/java-cases:{CACHE}/jars/*"]
JVM = [*JAVA, "-Dorg.slf4j.simpleLogger.defaultLogLevel=error"]
NODE_ENVIRONMENT = {"NODE_PATH": f"{CACHE}/node_modules"}
JAVA_CLAIM = r"^    static void (\w+)\(World world\)"
# Its cases have brokers of their own.
SHARE_GROUPS_JAVA = HERE / "java/ShareGroups.java"
# These change broker settings that other cases depend on.
EXCLUSIVE = {"broker_configs_are_altered_dynamically"}


class Failed(Exception):
    """A program exited with an unexpected code."""


def program(arguments, stdin=None, timeout_s=50, code=0, environment=None, binary=False):
    """Runs a program and returns its output; fails unless it exits with `code`."""
    got = subprocess.run(arguments, input=stdin, capture_output=True, timeout=timeout_s, check=False,
                         env={**os.environ, **(environment or {})})
    if got.returncode != code:
        errors = (got.stderr + b" " + got.stdout[-600:]).decode(errors="replace").strip()
        raise Failed(f"{Path(arguments[0]).name} ended with {got.returncode}: {' | '.join(errors.splitlines()[-12:])}")
    return got.stdout if binary else got.stdout.decode(errors="replace")


def register_all(client, pattern, files, command, timeout_s, cases=CASES, faults=False):
    """Adds a case to `cases` for each test that `pattern` matches in the source files."""
    for file in files:
        for claim in re.findall(pattern, file.read_text(), re.MULTILINE):
            cases.append(Case(client, claim, runner(command, claim, timeout_s), timeout_s, claim in EXCLUSIVE, faults=faults))


def runner(command, claim, timeout_s):
    return lambda bootstrap: program([*command, bootstrap, claim], timeout_s=timeout_s - 2,
                                     environment=NODE_ENVIRONMENT)


register_all("kafkajs", r"^claim\('(\w+)'", sorted((HERE / "js").glob("*.js")),
             ["node", str(HERE / "js" / "main.js")], 90)
register_all("java", JAVA_CLAIM, sorted(set((HERE / "java").glob("*.java")) - {SHARE_GROUPS_JAVA}), [*JVM, "Main"], 120)
register_all("rdkafka", r"^fn (\w+)\(world: &World\) \{", [HERE / "rust" / "src" / "main.rs"],
             [str(CACHE / "rust" / "release" / "highwater-client-cases")], 90)
register_all("kafka-go", r'^\tclaim\("(\w+)"', sorted((HERE / "go").glob("*.go")),
             [str(CACHE / "bin" / "kafka-go-cases")], 90)
