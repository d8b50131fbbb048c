"""Clients that give every metric something to show: both protocols, groups, transactions and compaction."""

import contextlib
import subprocess
import threading
import time

from harness.kafka.connection import Connection, RequestFailed
from harness.process import run

# Its name needs every escape of the text format.
ODD_GROUP = 'abandoned "a\\b"\nc'
ABANDONED_LAG = 500


class Load:
    """Runs until the process of the case ends."""

    def __init__(self, nodes):
        self.nodes, self.processes = nodes, []

    def start(self):
        binary, brokers = self.nodes.binary, ("-b", self.nodes.bootstrap)
        mqtt = {number: ("--mqtt", it.addresses["mqtt"]) for number, it in self.nodes.brokers.items()}
        run(binary, "topic", "create", "orders", "backlog", "payments", "-p", 3, *brokers)
        run(binary, "topic", "create", "prices", "--compact", "-c", "segment.ms=1000", *brokers)
        subprocess.run([binary, "topic", "create", "orders", *brokers], capture_output=True, check=False)
        run(binary, "produce", "prices", "-k", "same", *brokers, input="1\n" * 100)
        run(binary, "produce", "backlog", *brokers, input="x\n" * ABANDONED_LAG)
        run(binary, "group", "reset", ODD_GROUP, "--topic", "backlog", "--to", "start", *brokers)
        run(binary, "pub", "sensors/unit", "C", "--retain", *mqtt[1])
        transactional = ("kcat", "-P", "-t", "payments", *brokers, "-X")
        run(*transactional, "transactional.id=committed", input="x\n")
        self.spawn("kcat", "-G", "live", *brokers, "-X", "auto.offset.reset=earliest", "-X",
                   "auto.commit.interval.ms=500", "orders", "mqtt.messages")
        self.spawn(binary, "sub", "sensors/#", *mqtt[2])
        writers = [
            # Its transaction stays open as long as its input.
            self.spawn(*transactional, "transactional.id=open"),
            self.spawn(binary, "produce", "orders", *brokers),
            self.spawn(binary, "produce", "mqtt.messages", "-k", "sensors/kafka", *brokers),
            self.spawn(binary, "pub", "sensors/mqtt", *mqtt[3]),
        ]
        threading.Thread(target=self.feed, args=(writers,), daemon=True).start()

    def spawn(self, *command):
        self.processes.append(subprocess.Popen(command, bufsize=0, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL,
                                               stderr=subprocess.DEVNULL))
        return self.processes[-1]

    def feed(self, writers):
        while True:
            time.sleep(0.1)
            self.cause_error()
            for writer in writers:
                # An MQTT client ends when its broker is killed.
                with contextlib.suppress(BrokenPipeError):
                    writer.stdin.write((b"v" * 99 + b"\n") * 20)

    def cause_error(self):
        """Sends ApiVersions in a version that does not exist."""
        with contextlib.suppress(RequestFailed), Connection(self.nodes.brokers[1].bootstrap, 5) as connection:
            connection.call_raw(18, 999, b"\0")
