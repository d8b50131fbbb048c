"""Runs the cases against one broker, each in a process of its own, and prints a line for each."""

import argparse
import multiprocessing
import os
import socket
import sys
import time
import traceback

from cases import admin, byhand, console, external, framing, groups, hostile, kcat, records  # noqa: F401 - they register cases
from cases.model import CASES


def child(case, bootstrap, pipe):
    """Runs one case in a forked process; what it prints on failure is one line."""
    try:
        case.run(bootstrap)
        pipe.send(None)
    except BaseException as error:  # noqa: B902 - every way to fail is a failure
        where = traceback.extract_tb(error.__traceback__)
        mine = [f for f in where if "/cases/" in f.filename and f.name != "__call__"]
        line = f" ({mine[0].name}:{mine[0].lineno})" if mine else ""
        pipe.send(f"{type(error).__name__}: {error}{line}"[:1500])
    finally:
        pipe.close()
        # Do not wait for the client's threads: the result is already known.
        sys.stdout.flush()
        sys.stderr.flush()
        os._exit(0)


def outcome(case, bootstrap):
    """Returns None if the case passes, otherwise the reason for the failure."""
    ours, theirs = multiprocessing.Pipe(duplex=False)
    process = multiprocessing.get_context("fork").Process(target=child, args=(case, bootstrap, theirs))
    process.start()
    theirs.close()
    try:
        if not ours.poll(case.timeout_s):
            return f"no result within {case.timeout_s} s"
        return ours.recv()
    except EOFError:
        return "the case's process died"
    finally:
        process.kill()
        process.join()


def answers(bootstrap):
    """True when the broker accepts a connection."""
    host, port = bootstrap.rsplit(":", 1)
    try:
        socket.create_connection((host, int(port)), 5).close()
        return True
    except OSError:
        return False


def report(case, why, took):
    """Prints the outcome of one case; returns True if it passed."""
    print(f"{'ok  ' if why is None else 'FAIL'} {case.name} ({took:.1f} s)", flush=True)
    if why is not None:
        print(f"     {why}", flush=True)
    return why is None


def summarise(count, failed):
    """Prints the names in `failed` and the totals; returns the exit code."""
    if not count:
        print("no case has such a name", file=sys.stderr)
        return 2
    for name in failed:
        print(f"failed: {name}")
    print(f"{count - len(failed)} passed, {len(failed)} failed")
    return 1 if failed else 0


def main():
    parser = argparse.ArgumentParser(description="Drives real Kafka clients against a broker.")
    parser.add_argument("bootstrap", help="HOST:PORT of the broker")
    parser.add_argument("--only", action="append", default=[],
                        help="run the cases whose `client: claim` contains this; may repeat")
    parser.add_argument("--cluster", action="store_true",
                        help="run the cases that need three broker processes in separate racks (see three.py); "
                             "the last one kills broker 3")
    parser.add_argument("--list", action="store_true", help="list the cases and exit")
    arguments = parser.parse_args()
    chosen = [c for c in CASES if c.needs_cluster == arguments.cluster]
    chosen = [c for c in chosen if not arguments.only or any(o in c.name for o in arguments.only)]
    if arguments.list:
        print("\n".join(c.name for c in chosen))
        return 0
    failed = []
    for case in chosen:
        if not answers(arguments.bootstrap):
            print(f"nothing listens on {arguments.bootstrap} any more; the rest is not run")
            failed += [one.name for one in chosen[chosen.index(case):]]
            break
        start = time.monotonic()
        why = outcome(case, arguments.bootstrap)
        if not report(case, why, time.monotonic() - start):
            failed.append(case.name)
    return summarise(len(chosen), failed)


if __name__ == "__main__":
    sys.exit(main())
