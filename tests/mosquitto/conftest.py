"""The `broker` fixture. A case for Highwater alone takes `launcher`, and calls `brokers.highwater`."""

import pytest

from .brokers import EitherBroker


@pytest.fixture(params=["highwater", "mosquitto"])
def broker(request, launcher):
    """Runs the case once against each broker: `world = broker.start({"setting": 1}, conf=["key 1"])`."""
    return EitherBroker(launcher, request.param == "mosquitto")
