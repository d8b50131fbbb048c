"""A change applies to what the user saw, and asks before it deletes."""

import json

import pytest

from .accounts import become
from .test_admin import admin_password, basic
from .test_login import token


@pytest.fixture(autouse=True)
def logged_in(tab, brokers):
    become(tab, brokers, "admin")


def test_saving_one_quota_keeps_another_that_was_changed_elsewhere(tab, brokers):
    brokers.run("quota", "set", "user:admin", "--produce", "100MiB", "--consume", "100MiB")
    tab.go("/quotas")
    tab.enter("[title='Edit user:admin']")
    tab.submit("Change at least one limit")
    tab.enter(producer_byte_rate="200MiB")
    brokers.run("quota", "set", "user:admin", "--consume", "300MiB")
    tab.submit()
    (entry,) = json.loads(brokers.run("quota", "list", "-o", "json"))
    assert entry["quotas"] == {"producer_byte_rate": 200 << 20, "consumer_byte_rate": 300 << 20}


@pytest.mark.parametrize("encoding, payload", [("text", ""), ("hex", " ")])
def test_an_empty_retained_message_is_sent_only_after_a_question(tab, brokers, encoding, payload):
    def retained():
        return brokers.api("mqtt/tree?path=lamp", headers=basic("admin", admin_password(brokers)))[1]["message"]

    brokers.run("pub", "lamp", "on", "--retain", "-q", 1)
    tab.go("/topic", name="mqtt.messages", tab="messages", publish="mqtt")
    tab.switch("retain")
    tab.enter(encoding=encoding, value=payload)
    tab.fill("mqttTopic", "lamp")
    tab.press("Enter")
    tab.sees("Clear the retained message of lamp", within="dialog")
    # A second Enter cancels.
    tab.press("Enter")
    tab.wait("!document.querySelector('dialog')")
    tab.until("0", lambda _: retained())
    tab.activate(".publish [type=submit]")
    tab.submit()
    tab.until("0", lambda _: retained() is None)


def test_a_logout_does_not_wait_for_the_broker(tab):
    tab.evaluate("""(original => fetch = (url, options) => url === 'api/logout'
        ? new Promise(() => {}) : original(url, options))(fetch.bind(window)), 0""")
    tab.activate("#logout")
    assert token(tab) is None
    tab.sees("Log in")
