"""A broker does not start without a setting by which it has kept data for longer than the default."""

import pytest

from harness.ports import reserve_port
from harness.process import run

YEAR_MS = 365 * 86_400_000
SETTINGS = {
    "log.retention.hours": 720,
    "log.cleanup.policy": "compact",
    "log.cleaner.delete.retention.ms": YEAR_MS,
    "offsets.retention.minutes": 525_600,
    "audit.topic.retention.bytes": 1 << 40,
    "audit.topic.retention.ms": 10 * YEAR_MS,
    "backup.retention.count": 99,
    "mqtt.retention.bytes": 1 << 40,
    "mqtt.max.unread.bytes": 1 << 40,
    "mqtt.bridges": "b mqtt://127.0.0.1:{port} out=up",
}


@pytest.mark.parametrize("key", SETTINGS)
def test_a_broker_does_not_start_without_a_setting_that_kept_data(launcher, key):
    value = str(SETTINGS[key]).format(port=reserve_port())
    cluster = launcher.cluster(1, {key: value}, listeners=("kafka", "mqtt")).start()
    cluster.stop()
    broker = cluster.brokers[1]
    listeners = [f"--{name}={address}" for name, address in broker.addresses.items()]
    assert key in run(launcher.binary, "start", "--data-dir", broker.data, *listeners, code=2)
