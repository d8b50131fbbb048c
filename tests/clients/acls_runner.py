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

# Intended differences: the title of a block, a pattern for its differing lines, and the reason.
ACCEPTED = ()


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


def recorded():
    blocks = (block.splitlines() for block in EXPECTED.read_text().split("\n\n")[1:])
    return {title: [line[2:] for line in lines] for title, *lines in blocks}


def differences(title, expected, got):
    """Returns the lines of a diff, or nothing if every differing line is accepted."""
    diff = [line for line in difflib.ndiff(expected, got) if line[0] != "?"]
    patterns = [pattern for block, pattern, _ in ACCEPTED if block == title]
    unexplained = [line for line in diff if line[0] != " " and not any(re.search(one, line) for one in patterns)]
    return [line for line in diff if line in unexplained or re.fullmatch(r"  v[\d,]+", line)] if unexplained else []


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
    expected, differing = recorded(), 0
    for title in expected | got:
        if lines := differences(title, expected.get(title, []), got.get(title, [])):
            differing += 1
            print(f"{title} (- Apache Kafka, + this broker)", *lines, "", sep="\n")
    print(f"acls: {len(expected | got) - differing} blocks match, {differing} differ")
    return 1 if differing else 0


if __name__ == "__main__":
    sys.exit(main())
