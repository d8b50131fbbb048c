"""Runs the application cases, several at a time, and prints a line for each."""

import os
import sys

from cases.apps import connect, consumer_protocol, logs, mirror, quix, streams  # noqa: F401 - they register cases
from cases.apps.deployment import APACHE_KAFKA, CASES
from runner import parser_of, run_concurrently, select, summarise


def main():
    parser = parser_of("Runs real applications against brokers that it starts.", jobs=4)
    parser.add_argument("binary", help=f"the highwater binary, or `{APACHE_KAFKA}` to check the single-node cases "
                                       "themselves against Apache Kafka")
    arguments = parser.parse_args()
    if arguments.binary == APACHE_KAFKA:
        arguments.skip.append("[3 nodes]")
    else:
        arguments.binary = os.path.abspath(arguments.binary)
    chosen = select(CASES, arguments)
    return summarise(len(chosen), run_concurrently(chosen, arguments.binary, arguments.jobs))


if __name__ == "__main__":
    sys.exit(main())
