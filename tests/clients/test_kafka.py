"""Kafka clients and tools, all against the same brokers: those of `--nodes` or of `--bootstrap`."""

# These modules register the cases.
from .cases import admin, byhand, compaction, console, external, framing, groups, hostile, kcat, records, transactions  # noqa: F401
from .cases.model import CASES, parametrize


@parametrize(CASES)
def test(case, launcher, bootstrap):
    case.run(bootstrap)
