#!/usr/bin/env python3
"""Runs a command against a cluster of three broker processes, each in its own rack.

    three.py BINARY COMMAND...        the first broker's HOST:PORT is appended to COMMAND

The command may kill brokers 2 and 3. Exit code: the command's, or 1 when a broker that is left does not stop cleanly.
"""

import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from ledgers.book import Broken
from ledgers.nodes import Nodes

SETTINGS = ("broker.rack=rack-{number}", "group.initial.rebalance.delay.ms=0")


def main():
    if len(sys.argv) < 3:
        print(__doc__, file=sys.stderr)
        return 2
    binary, *command = sys.argv[1:]
    directory = Path(tempfile.mkdtemp(prefix="highwater-three-"))
    nodes = Nodes(binary, directory, SETTINGS)
    status = 1
    try:
        nodes.start(*nodes.brokers)
        status = subprocess.run([*command, nodes.brokers[1].bootstrap], check=False).returncode
        nodes.stop(*(number for number, broker in nodes.brokers.items() if broker.alive()))
    except Broken as broken:
        print(broken, file=sys.stderr)
        status = status or 1
    finally:
        if status:
            print(nodes.tails(), file=sys.stderr)
        nodes.end()
        shutil.rmtree(directory, ignore_errors=True)
    return status


if __name__ == "__main__":
    sys.exit(main())
