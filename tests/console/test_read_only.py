"""A broker with `console.mode=read`, and the other modes."""

import pytest

from .brokers import Brokers


def test_a_read_only_console_does_not_publish(tab, brokers):
    brokers.run("produce", "notes", text="only record\n")
    tab.go("/topic", name="notes", tab="messages")
    tab.sees("only record")
    tab.sees("Read-only", within=".sidebar")
    assert tab.count_of("#publish") == 0
    tab.go("/topic", name="notes", tab="messages", publish="kafka")
    tab.activate(".publish [type=submit]")
    tab.sees("console.mode", within=".publish [role=alert]")
    assert len(brokers.consume("notes")) == 1


def test_a_read_only_console_does_not_administer(tab, brokers):
    tab.go("/mqtt/rules")
    tab.sees("read-only", "mqtt.messages")
    assert tab.count_of("#create") == 0
    status, body = brokers.api("admin/topics/create", {"name": "rejected"})
    assert status == 403 and "console.mode=read" in body["error"]
    assert "rejected" not in brokers.run("topic", "list")


@pytest.mark.parametrize("mode, kafka, host, status", [
    ("write", "PLAINTEXT", "localhost", 403),
    ("admin", "PLAINTEXT", "192.0.2.7", 200),
    # An open HTTP listener must not bypass the login of the Kafka listener.
    ("auto", "SASL_PLAINTEXT", "localhost", 403),
])
def test_the_mode_decides_whether_an_anonymous_client_administers(brokers, mode, kafka, host, status):
    settings = {"console.mode": mode, "listener.security.protocol.map": f"{kafka}:{kafka},HTTP:PLAINTEXT"}
    cluster = brokers.launcher.cluster(1, settings, listeners=("mqtt", "http"), flags=["--kafka", f"{kafka}://127.0.0.1:0"])
    assert Brokers(brokers.launcher, cluster).api("admin/topics/create", {"name": "new"}, {"Host": host})[0] == status
