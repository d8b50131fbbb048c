"""MQTT clients and the cross-protocol cases, each against brokers of its own."""

# These modules register the cases.
from .cases import consume_command  # noqa: F401
from .cases.model import parametrize
from .cases.mqtt import bridge, replay  # noqa: F401
from .cases.mqtt import containment, cross, external, failures, features, hostile, limits, mapping, mosquitto, packets  # noqa: F401
from .cases.mqtt import protocol, qos2, reconnecting, scale, session_command, sessions, shared, sys_topics, websocket, wills  # noqa: F401
from .cases.mqtt import presence, proxy_protocol  # noqa: F401
from .cases.mqtt.world import CASES


@parametrize(CASES)
def test(case, launcher):
    case.run(launcher)
