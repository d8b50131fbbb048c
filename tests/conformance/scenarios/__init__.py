"""The registry of scenarios. Each module of this package adds its own with `@scenario`."""

import dataclasses
import importlib
import pkgutil
from collections.abc import Callable

PARTS = ("single", "cluster", "groups", "transactions", "security", "share")
_scenarios = []


@dataclasses.dataclass
class Scenario:
    run: Callable
    part: str
    is_pristine: bool = False  # It needs brokers without any topic, so it does not wait for the coordinators.
    has_deadline: bool = False  # It checks an upper bound on a duration.
    faults: bool = False  # It pauses or kills a broker.


def scenario(part, **flags):
    """Registers a function that takes a `Context`."""
    assert part in PARTS, part

    def register(function):
        _scenarios.append(Scenario(function, part, **flags))
        return function

    return register


def load_scenarios():
    for module in pkgutil.iter_modules(__path__):
        importlib.import_module(f"{__name__}.{module.name}")
    return _scenarios
