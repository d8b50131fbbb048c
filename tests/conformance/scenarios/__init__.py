"""The registry of scenarios. Each module of this package adds its own with `@scenario`."""

import dataclasses
import enum
import importlib
import pkgutil
from collections.abc import Callable

DEFAULT_PARTS = ("single", "cluster", "groups", "transactions", "security")
# The last part needs features that Highwater does not have, above all share groups.
PARTS = (*DEFAULT_PARTS, "unsupported")
_scenarios = []


class Phase(enum.Enum):
    """When a scenario runs on the brokers of its part. In all phases but CONCURRENT, it runs alone."""

    FIRST = enum.auto()  # It needs brokers without other topics.
    CONCURRENT = enum.auto()
    LAST = enum.auto()  # It changes broker-wide state.
    FAULTS = enum.auto()  # It pauses or kills a broker.


@dataclasses.dataclass
class Scenario:
    name: str
    run: Callable
    part: str
    phase: Phase


def scenario(part, phase=Phase.CONCURRENT):
    """Registers a function that takes a `Context`."""
    assert part in PARTS, part

    def register(function):
        _scenarios.append(Scenario(function.__name__, function, part, phase))
        return function

    return register


def load_scenarios():
    for module in pkgutil.iter_modules(__path__):
        importlib.import_module(f"{__name__}.{module.name}")
    return _scenarios
