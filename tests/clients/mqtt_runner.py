"""Runs the MQTT cases, several at a time, and prints a line for each."""

import os
import sys

# These modules register the cases.
from cases import consume_command  # noqa: F401
from cases.mqtt import containment, cross, external, failures, features, hostile, limits, mapping, mosquitto, packets  # noqa: F401
from cases.mqtt import protocol, qos2, reconnecting, scale, session_command, sessions, shared, sys_topics, websocket, wills  # noqa: F401
from cases.mqtt.world import CASES, SLOW_CASES
from runner import parser_of, run_concurrently, select, summarise


def main():
    parser = parser_of("Drives MQTT and Kafka clients against brokers that it starts.", jobs=10)
    parser.add_argument("binary", type=os.path.abspath, help="the highwater binary")
    parser.add_argument("--slow", action="store_true", help="run the large cases and further cluster sizes instead")
    arguments = parser.parse_args()
    chosen = select(SLOW_CASES if arguments.slow else CASES, arguments)
    return summarise(len(chosen), run_concurrently(chosen, arguments.binary, arguments.jobs))


if __name__ == "__main__":
    sys.exit(main())
