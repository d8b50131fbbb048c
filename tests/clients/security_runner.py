"""Runs the security cases, several at a time, and prints a line for each."""

import os
import sys

from cases.external import APACHE_KAFKA
# These modules register the cases.
from cases.security import logins, mqtt_acls, mqtt_logins, secure_init, tools  # noqa: F401
from cases.security.world import CASES, SLOW_CASES
from runner import parser_of, run_concurrently, select, summarise

# Apache Kafka 4.3.1 rejects the SCRAM nonce of librdkafka before 2.6.1, which Debian's kcat uses.
KAFKA_CLIENTS = ("java", "confluent-kafka", "kafka-python", "kafkajs", "tools")


def main():
    parser = parser_of("Logs in to secured brokers with Kafka and MQTT clients.", jobs=6)
    parser.add_argument("binary", help=f"the highwater binary, or `{APACHE_KAFKA}` to test the Kafka cases themselves")
    parser.add_argument("--slow", action="store_true", help="also run the remaining cluster sizes")
    arguments = parser.parse_args()
    cases, binary = CASES + SLOW_CASES * arguments.slow, arguments.binary
    if binary == APACHE_KAFKA:
        cases = [case for case in CASES + SLOW_CASES if case.client in KAFKA_CLIENTS and "[1 node]" in case.name]
    else:
        binary = os.path.abspath(binary)
    chosen = select(cases, arguments)
    return summarise(len(chosen), run_concurrently(chosen, binary, arguments.jobs))


if __name__ == "__main__":
    sys.exit(main())
