"""Checks that all replicas agree under every leader; the self-test injects a violation for each check."""

from .book import Broken, place
from .planted import require_detected


def check_readings(readings):
    """Checks that every broker served the same records as leader: broker -> (topic, partition) -> [(offset,
    value)]."""
    (first, expected), *others = readings.items()
    for broker, log in others:
        for (topic, partition), records in expected.items():
            found = log[topic, partition]
            for (offset, value), (other_offset, other) in zip(records, found):
                if (offset, value) != (other_offset, other):
                    raise Broken(f"a fork: {place(topic, partition, offset)} is {value!r} under broker "
                                 f"{first}, and {place(topic, partition, other_offset)} is {other!r} under "
                                 f"broker {broker}")
            if len(records) != len(found):
                raise Broken(f"a fork: {topic}-{partition} has {len(records)} records under broker {first} "
                             f"and {len(found)} under broker {broker}")


def check_files(differences, ends):
    """Checks that `highwater log diff` found the files equal up to each log end: {(topic, partition): end}."""
    compared = {}
    for one in differences:
        if one["difference"]:
            raise Broken(f"replicas differ: {one['partition']} {one['difference']}")
        compared[one["partition"]] = one["end"]
    for (topic, partition), end in ends.items():
        found = compared.get(f"{topic}-{partition}")
        if found is None or found < end:
            raise Broken(f"a replica is short: {topic}-{partition} has acknowledged records up to {end}, "
                         f"both files hold those up to {found}")


def check_silence(silent, limit):
    """Checks that produce resumed within `limit` seconds after the loss of one broker."""
    for kind in ("kill -9", "kill -9 of the controller"):
        worst = max(silent.get(kind, [0]))
        if worst > limit:
            raise Broken(f"produce took {worst:.1f} s to go on after {kind}, the limit is {limit} s")


def self_test():
    """Injects each violation into valid data and requires it to be detected."""
    log = {("t", 0): [(0, "a"), (1, "b")], ("t", 1): []}
    other = {("t", 0): [(0, "a"), (1, "c")], ("t", 1): []}
    short = {("t", 0): [(0, "a")], ("t", 1): []}
    same = [{"partition": "t-0", "end": 2, "difference": None}]
    differs = [{"partition": "t-0", "end": 2, "difference": {"offset": 1, "how": "other bytes"}}]
    check_readings({1: log, 2: log, 3: log})
    check_files(same, {("t", 0): 2})
    check_silence({"kill -9": [0.5, 2.9], "SIGSTOP": [9]}, 3)
    planted = [("another record under another leader", "a fork", check_readings, ({1: log, 2: other},)),
               ("a record missing under another leader", "a fork", check_readings, ({1: log, 2: short},)),
               ("files that differ", "replicas differ", check_files, (differs, {("t", 0): 2})),
               ("a replica without the last record", "is short", check_files, (same, {("t", 0): 3})),
               ("a replica that is not there", "is short", check_files, ([], {("t", 0): 1})),
               ("a slow failover", "to go on", check_silence, ({"kill -9": [0.5, 3.1]}, 3))]
    for damage, word, check, arguments in planted:
        require_detected(damage, word, check, *arguments)
