"""Generates the table of clients and applications in docs/users/compatibility.md, or checks that it is up to date."""

import argparse
import difflib
import json
import re
import sys
from pathlib import Path

from . import test_admin, test_apps, test_kafka, test_mqtt, test_security, test_share_groups
from .cases.model import PROGRAMS

HERE = Path(__file__).resolve().parent
PAGE = HERE.parents[1] / "docs/users/compatibility.md"
BEGIN, END = "<!-- begin generated: clients -->\n", "<!-- end generated: clients -->"

SUITES = {"Kafka": test_kafka.CASES + test_admin.CASES, "MQTT": test_mqtt.CASES, "security": test_security.CASES,
          "applications": test_apps.CASES, "share groups": test_share_groups.CASES}
DEBIAN = "Debian's package"


def pinned(file, pattern):
    return re.search(pattern, (HERE / file).read_text(), re.MULTILINE)[1]


def pip(name, file="requirements.txt"):
    return pinned(file, rf"^{name}==(\S+)")


def maven(artifact, file="pom.xml"):
    return pinned(file, rf"<artifactId>{artifact}</artifactId>\s*<version>([^<]+)")


def npm(name):
    return json.loads((HERE / "package.json").read_text())["dependencies"][name]


def cargo(name):
    return pinned("rust/Cargo.lock", rf'^name = "{name}"\nversion = "([^"]+)"')


def programs():
    """Returns (name, language, version) for each key of `PROGRAMS`."""
    librdkafka = cargo("rdkafka-sys").split("+")[1]
    return [
        ("Apache Kafka's client", "Java", maven("kafka-clients")),
        ("Apache Kafka's console tools", "Java", maven("kafka-tools")),
        ("confluent-kafka", "Python", pip("confluent-kafka")),
        ("kafka-python", "Python", pip("kafka-python")),
        ("aiokafka", "Python", pip("aiokafka")),
        ("kafkajs", "JavaScript", npm("kafkajs")),
        ("rdkafka", "Rust", f"{cargo('rdkafka')}, with librdkafka {librdkafka}"),
        ("segmentio/kafka-go", "Go", pinned("go/go.mod", r"kafka-go v(\S+)")),
        ("franz-go", "Go", pinned("franz-go/go.mod", r"franz-go v(\S+)")),
        ("kcat", "C", DEBIAN),
        ("Kafka Streams", "Java", maven("kafka-streams")),
        ("Kafka Connect", "Java", maven("connect-file", "connect/pom.xml")),
        ("MirrorMaker 2", "Java", maven("connect-mirror", "connect/pom.xml")),
        ("Quix Streams", "Python", pip("quixstreams", "quix/requirements.txt")),
        ("Spark's Kafka source and sink", "Java", maven("spark-sql-kafka-0-10_2.13", "spark/pom.xml")),
        ("Debezium for PostgreSQL", "Java", maven("debezium-connector-postgres", "debezium/pom.xml")),
        ("paho-mqtt", "Python", pip("paho-mqtt")),
        ("MQTT.js", "JavaScript", npm("mqtt")),
        ("rumqttc", "Rust", cargo("rumqttc")),
        ("Mosquitto's clients and bridge", "C", DEBIAN),
    ]


def table():
    lines = ["| client or application | language | version | cases, by suite |", "|---|---|---|---|"]
    for name, language, version in programs():
        # A case counts once, however many codecs, cluster sizes or interruptions it runs with.
        counts = {suite: len({case.claim.split("[")[0] for case in cases if case.client in PROGRAMS[name]})
                  for suite, cases in SUITES.items()}
        if not any(counts.values()):
            sys.exit(f"no case runs {name}")
        cases = ", ".join(f"{suite} {count}" for suite, count in counts.items() if count)
        lines.append(f"| {name} | {language} | {version} | {cases} |")
    return "".join(f"{line}\n" for line in lines)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--write", action="store_true", help="regenerate the table")
    arguments = parser.parse_args()
    before, rest = PAGE.read_text().split(BEGIN)
    found, after = rest.split(END)
    expected = table()
    if arguments.write:
        PAGE.write_text(before + BEGIN + expected + END + after)
    elif found != expected:
        print("\n".join(difflib.unified_diff(found.splitlines(), expected.splitlines(), "page", "cases", n=0, lineterm="")))
        print("docs/users/compatibility.md is stale; regenerate it with tests/clients/table --write")
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
