"""Assertions that describe what they found, and polling."""

import collections
import threading
import time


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


def equal(got, want, what):
    """Fails with both values if they differ; long values are truncated."""
    if got != want:
        raise AssertionError(f"{what}: got {short(got)}, want {short(want)}")


def same(got, want, what):
    """Like `equal` for lists, but names the first element that differs."""
    for index, (one, other) in enumerate(zip(got, want)):
        if one != other:
            equal(one, other, f"{what}, number {index}")
    equal(got[len(want):], want[len(got):], f"{what}, after {min(len(got), len(want))} equal ones")


def same_items(got, want, what):
    """Fails with the extra and the missing items, unless both hold each item equally often."""
    got, want = collections.Counter(got), collections.Counter(want)
    if got != want:
        raise AssertionError(f"{what}: extra {short([*(got - want).elements()])}, "
                             f"missing {short([*(want - got).elements()])}")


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
