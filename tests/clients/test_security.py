"""TLS, logins, MQTT ACLs and quotas, each case against brokers of its own."""

from .cases.model import parametrize
from .cases.security import logins, mqtt_acls, mqtt_logins, secure_init, tools  # noqa: F401 - they register cases
from .cases.security.world import CASES


@parametrize(CASES)
def test(case, launcher):
    case.run(launcher)
