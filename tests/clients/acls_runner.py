"""Runs a script of allowed and denied requests, and compares the outcomes with those recorded from Apache Kafka."""

import argparse
import difflib
import re
import sys
import tempfile
from pathlib import Path

from cases.acls import matrix, rules, sasl
from cases.acls.world import World
from cases.external import APACHE_KAFKA
from cases.security.brokers import ADMIN, brokers_of

EXPECTED = Path(__file__).resolve().parent / "cases/acls/expected.txt"
HEADER = """\
# What Apache Kafka 4.3.1 with its StandardAuthorizer returns. Written by `run-acls apache-kafka --record`.
# Users are named for their rights, which apply to the cluster and to names that start with `my-`.
# A user that is not listed gets the same as a listed user with some of its rights, or else as `nothing`.
# `name=ERROR [children]`; `#` is a topic id, `{...}` are authorized operations, `+X` means that X is present.
"""
SETTINGS = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": f"User:{ADMIN}", "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256",
            "connection.failed.authentication.delay.ms": 10,
            # The connections of the script must stay with the coordinators.
            "auto.leader.rebalance.enable": "false"}

# Intended differences, which docs/compatibility.md describes: a pattern for a recorded line, and its replacement.
ACCEPTED = (
    # Apache Kafka fails the whole request or closes the connection if an ACL or a filter has an invalid enum value.
    (r"^(\w+=(unknown|UNKNOWN)): connection closed$", r"\1: INVALID_REQUEST"),
    (r" (MATCH|ANY|UNKNOWN): (connection closed|UNKNOWN_SERVER_ERROR, UNKNOWN_SERVER_ERROR)$", r" \1: INVALID_REQUEST, ok"),
    # Before the login is complete, Highwater does not decode requests other than those of SASL and ApiVersions.
    (r"^((only a handshake|SCRAM with only the first message): .*)ILLEGAL_SASL_STATE$", r"\1connection closed"),
)


def outcomes(binary, count):
    """Returns the lines of each block, by title."""
    with tempfile.TemporaryDirectory(prefix="highwater-acls-") as directory:
        brokers = brokers_of(binary, Path(directory), count, {"SASL_PLAINTEXT": "SASL_PLAINTEXT"}, SETTINGS)
        try:
            brokers.start()
            world = World({node: addresses["SASL_PLAINTEXT"] for node, addresses in brokers.addresses.items()})
            for part in (matrix, rules, sasl):
                part.run(world)
        except Exception:
            print(*brokers.logs().splitlines()[-20:], sep="\n")
            raise
        finally:
            failures = brokers.stop()
    if failures:
        sys.exit("\n".join(failures))
    return world.blocks


def recorded(replacements):
    def adapted(line):
        for pattern, replacement in replacements:
            line = re.sub(pattern, replacement, line)
        return line

    blocks = (block.splitlines() for block in EXPECTED.read_text().split("\n\n")[1:])
    return {title: [adapted(line[2:]) for line in lines] for title, *lines in blocks}


def differences(expected, got):
    """Returns the lines that differ, with the versions that they belong to."""
    diff = difflib.ndiff(expected, got) if expected != got else []
    return [line for line in diff if line[0] in "+-" or re.fullmatch(r"  v[\d,]+", line)]


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", help=f"a highwater binary, or `{APACHE_KAFKA}`")
    parser.add_argument("--nodes", type=int, choices=(1, 3), default=1, help="3 also tests forwarded requests")
    parser.add_argument("--record", action="store_true", help=f"write {EXPECTED.name}; needs `{APACHE_KAFKA}`")
    arguments = parser.parse_args()
    if arguments.record and arguments.binary != APACHE_KAFKA:
        parser.error(f"only {APACHE_KAFKA} can be recorded")
    got = outcomes(arguments.binary, arguments.nodes)
    if arguments.record:
        EXPECTED.write_text(HEADER + "".join(f"\n{title}\n" + "".join(f"  {line}\n" for line in lines)
                                             for title, lines in got.items()))
    expected, differing = recorded(() if arguments.binary == APACHE_KAFKA else ACCEPTED), 0
    for title in expected | got:
        if lines := differences(expected.get(title, []), got.get(title, [])):
            differing += 1
            print(f"{title} (- expected, + this broker)", *lines, "", sep="\n")
    print(f"acls: {len(expected | got) - differing} blocks match, {differing} differ")
    return 1 if differing else 0


if __name__ == "__main__":
    sys.exit(main())
