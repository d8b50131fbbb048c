"""Runs the cases against one broker, several at a time and each in its own process; prints a line for each."""

import argparse
import concurrent.futures
import faulthandler
import multiprocessing
import os
import signal
import socket
import sys
import time
import traceback
import zlib

from cases import (admin, byhand, compaction, console, external, framing, groups, hostile, kcat,  # noqa: F401
                   records, transactions)
from cases.model import CASES

# The cases of `run_concurrently`. Its workers inherit the list by fork, because cases cannot be pickled.
_running = []


def child(case, bootstrap, pipe):
    """Runs one case in a forked process; what it prints on failure is one line."""
    # Prints the stacks and exits. Unlike a handler in Python, it also runs while a client blocks in native code.
    faulthandler.register(signal.SIGUSR2, chain=True)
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
            os.kill(process.pid, signal.SIGUSR2)
            process.join(5)
            return f"no result within {case.timeout_s} s; the stacks of its threads are above"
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


def timed(case, target):
    start = time.monotonic()
    return outcome(case, target), time.monotonic() - start


def timed_by_index(index, target):
    return timed(_running[index], target)


def run_concurrently(cases, target, jobs):
    """Runs `jobs` cases at a time, each with the argument `target`; returns the names of those that failed."""
    # A fixed shuffle, so that cases that compute (JVMs) overlap with cases that wait.
    _running[:] = sorted(cases, key=lambda case: zlib.crc32(case.name.encode()))
    with concurrent.futures.ProcessPoolExecutor(jobs, multiprocessing.get_context("fork")) as pool:
        futures = {pool.submit(timed_by_index, index, target): case for index, case in enumerate(_running)}
        return [futures[done].name for done in concurrent.futures.as_completed(futures)
                if not report(futures[done], *done.result())]


def run_in_order(cases, bootstrap):
    """Runs one case at a time; returns the names of those that failed."""
    failed = []
    for index, case in enumerate(cases):
        if not answers(bootstrap):
            print(f"nothing listens on {bootstrap} any more; the rest is not run")
            return failed + [one.name for one in cases[index:]]
        if not report(case, *timed(case, bootstrap)):
            failed.append(case.name)
    return failed


def parser_of(description, jobs):
    """Returns a parser for the options that all suites share; `jobs` is the default of `--jobs`."""
    parser = argparse.ArgumentParser(description=description)
    parser.add_argument("--only", action="append", default=[],
                        help="run the cases whose `client: claim` contains this; may repeat")
    parser.add_argument("--skip", action="append", default=[],
                        help="leave out the cases whose `client: claim` contains this; may repeat")
    parser.add_argument("--jobs", type=int, default=jobs, help=f"cases that run at a time (default: {jobs})")
    parser.add_argument("--list", action="store_true", help="list the cases and exit")
    return parser


def select(cases, arguments):
    """Returns the cases that `--only` and `--skip` select; with `--list`, prints them and exits."""
    chosen = [case for case in cases
              if (not arguments.only or any(part in case.name for part in arguments.only))
              and not any(part in case.name for part in arguments.skip)]
    if arguments.list:
        print("\n".join(case.name for case in chosen))
        sys.exit(0)
    return chosen


def main():
    parser = parser_of("Drives real Kafka clients against a broker.", jobs=6)
    parser.add_argument("bootstrap", help="HOST:PORT of the broker")
    parser.add_argument("--cluster", action="store_true",
                        help="run the cases that need three broker processes in separate racks (see three.py); "
                             "the last one kills broker 3")
    arguments = parser.parse_args()
    chosen = select([case for case in CASES if case.needs_cluster == arguments.cluster], arguments)
    if not answers(arguments.bootstrap):
        print(f"nothing listens on {arguments.bootstrap}", file=sys.stderr)
        return 1
    failed = run_concurrently([case for case in chosen if not case.exclusive], arguments.bootstrap, arguments.jobs)
    failed += run_in_order([case for case in chosen if case.exclusive], arguments.bootstrap)
    return summarise(len(chosen), failed)


if __name__ == "__main__":
    sys.exit(main())
