"""Shared test support: record types, the case registry and polling helpers."""

import collections
import dataclasses
import itertools
import os
import threading
import time

CODECS = ("none", "gzip", "snappy", "lz4", "zstd")


@dataclasses.dataclass
class Record:
    """A record to produce. Headers are an ordered list of (name, bytes or None)."""

    value: bytes | None
    key: bytes | None = None
    headers: list = dataclasses.field(default_factory=list)
    timestamp: int | None = None
    partition: int = 0


@dataclasses.dataclass
class Stored:
    """A record as received by a consumer."""

    partition: int
    offset: int
    key: bytes | None
    value: bytes | None
    headers: list
    timestamp: int
    topic: str = ""


class Refused(Exception):
    """The broker rejected a request; `code` is the Kafka error code."""

    def __init__(self, code, text=""):
        super().__init__(f"error {code} {text}")
        self.code = code


@dataclasses.dataclass
class Case:
    """One test of one client. `run` takes the bootstrap address.

    No other case runs at the same time as an `exclusive` one, which measures or reconfigures the broker.
    """

    client: str
    claim: str
    run: object
    timeout_s: int
    needs_cluster: bool = False
    exclusive: bool = False

    @property
    def name(self):
        return f"{self.client}: {self.claim}"


CASES = []


def case(client, timeout_s=60):
    """Registers the decorated function as a case; its name states the expected behaviour."""

    def register(function):
        CASES.append(Case(client, function.__name__, function, timeout_s))
        return function

    return register


_counter = itertools.count()


def fresh(prefix):
    """A topic or group name that no other case and no earlier run has used."""
    return f"{prefix}-{os.getpid()}-{time.time_ns() // 1_000_000 % 100_000_000}-{next(_counter)}"


def eventually(check, what, timeout_s=20, pause_s=0.1):
    """Waits until `check()` returns something true and returns that."""
    end = time.monotonic() + timeout_s
    while True:
        got = check()
        if got:
            return got
        if time.monotonic() > end:
            raise AssertionError(f"not seen within {timeout_s} s: {what}")
        time.sleep(pause_s)


def take_through(last, take):
    """Calls `take()` for more records until one has the offset `last` or a higher one; returns all of them."""
    records = take()
    while records[-1].offset < last:
        records += take()
    return records


def equal(got, want, what):
    """Fails with both values if they differ; long values are truncated."""
    if got != want:
        raise AssertionError(f"{what}: got {short(got)}, want {short(want)}")


def same_items(got, want, what):
    """Fails with the extra and the missing items, unless both hold each item equally often."""
    got, want = collections.Counter(got), collections.Counter(want)
    if got != want:
        raise AssertionError(f"{what}: extra {short([*(got - want).elements()])}, "
                             f"missing {short([*(want - got).elements()])}")


def refused(action, codes, what):
    """Runs `action` and checks that the broker rejects it with one of `codes`."""
    try:
        got = action()
    except Refused as error:
        if error.code not in codes:
            raise AssertionError(f"{what}: got error {error.code}, want {sorted(codes)}") from error
        return
    raise AssertionError(f"{what}: was accepted ({short(got)}), want error {sorted(codes)}")


def short(value, limit=300):
    """Returns `repr(value)`, truncated to `limit` characters."""
    text = repr(value)
    return text if len(text) <= limit else f"{text[:limit]}... ({len(text)} characters)"


def in_threads(functions, timeout_s=50):
    """Runs the functions concurrently and re-raises the first exception."""
    errors = []

    def guarded(function):
        try:
            function()
        except BaseException as error:  # noqa: B902 - handed to the caller below
            errors.append(error)

    threads = [threading.Thread(target=guarded, args=(f,), daemon=True) for f in functions]
    for thread in threads:
        thread.start()
    end = time.monotonic() + timeout_s
    for thread in threads:
        thread.join(max(0.0, end - time.monotonic()))
    if errors:
        raise errors[0]
    if any(thread.is_alive() for thread in threads):
        raise AssertionError(f"a thread did not finish within {timeout_s} s")
