"""Starts runner.py in the virtual environment of the tests, which has the Kafka client."""

import os
import sys
from pathlib import Path

BENCHES = Path(__file__).resolve().parents[1]

if __name__ == "__main__":
    sys.dont_write_bytecode = True
    sys.path[1:1] = [str(BENCHES / "compare"), str(BENCHES.parent / "tests")]
    from harness import apache_kafka

    if (venv := apache_kafka.jars("python").parent / "venv") != Path(sys.prefix):
        os.execv(venv / "bin/python", [str(venv / "bin/python"), *sys.argv])
    import runner

    runner.main()
