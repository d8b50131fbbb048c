"""A change applies to what the user saw, and asks before it deletes."""

import json

import pytest

from .accounts import become, create_user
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


@pytest.mark.parametrize("page, button, fields, elsewhere, refusal", [
    ("/quotas", "#create", {"user": "dora", "consumer_byte_rate": "1MiB"}, "quota set user:dora --produce 5MiB", "already exists"),
    ("/quotas", "[title='Edit user:dora']", {"producer_byte_rate": "1MiB"}, "quota set user:dora --produce 6MiB", "was changed meanwhile"),
    ("/quotas", "[title='Delete user:dora']", {}, "quota set user:dora --produce 7MiB", "was changed meanwhile"),
    ("/mqtt/rules", "#create", {"filter": "hall/#", "topic": "mine"}, "map set hall/# theirs", "already exists"),
    ("/mqtt/rules", "[title='Delete hall/#']", {}, "map set hall/# third", "was changed meanwhile"),
    ("/mqtt/rules", "[title='Edit hall/#']", {"topic": "mine"}, "map delete hall/#", "no longer exists"),
])
def test_a_dialog_does_not_overwrite_a_change_that_was_made_elsewhere(tab, brokers, page, button, fields, elsewhere, refusal):
    command = elsewhere.split()
    tab.go(page)
    tab.enter(button, **fields)
    brokers.run(*command)
    before = brokers.run(command[0], "list")
    tab.submit(refusal)
    assert brokers.run(command[0], "list") == before


def test_saving_a_rule_keeps_it_behind_one_that_was_added_elsewhere(tab, brokers):
    brokers.run("map", "set", "yard/#", "yard", "--hash", "1,2")
    tab.go("/mqtt/rules", q="yard")
    tab.enter("[title='Edit yard/#']", levels="2")
    brokers.run("map", "set", "yard/gate/#", "gate")
    tab.submit()
    tab.rows(lambda rows: [(row[1], row[4]) for row in rows] == [("yard/gate/#", "all"), ("yard/#", "2")])


def test_a_dialog_does_not_bring_back_a_deleted_user_bridge_or_group(tab, brokers):
    create_user(brokers, "gone")
    tab.go("/users")
    tab.enter("[title='Change the password of gone']", password="again", repeated="again")
    brokers.run("user", "delete", "gone", "--yes")
    tab.submit("no longer exists")

    brokers.run("bridge", "add", "gone", "mqtt://127.0.0.1:1", "out=far/#", "local.user=admin")
    tab.go("/mqtt/bridges")
    tab.enter("[title='Edit gone']", options="out=further/# local.user=admin")
    brokers.run("bridge", "remove", "gone", "--yes")
    tab.submit("no longer exists")

    brokers.produce("read", [{"value": "x"}])
    brokers.run("group", "reset", "gone", "--topic", "read", "--to", "start")
    tab.go("/group", name="gone")
    tab.enter("#reset", to="end")
    tab.submit("New offset")
    brokers.run("group", "reset", "gone", "--topic", "read", "--to", "end", "--yes")
    tab.submit("was changed meanwhile")
    brokers.run("group", "delete", "gone", "--yes")
    tab.submit("no longer exists")
    assert not any("gone" in brokers.run(noun, "list") for noun in ("user", "bridge", "group"))


def test_a_dialog_of_a_topic_applies_to_that_topic_and_that_value(tab, brokers):
    brokers.run("topic", "create", "twice")
    tab.go("/topic", name="twice", tab="settings", q="max.message.bytes")
    tab.enter("[title='Change max.message.bytes']", value="2MiB")
    brokers.run("topic", "alter", "twice", "-c", "max.message.bytes=3000000")
    tab.submit("Another change of the setting came first")
    tab.go("/topic", name="twice")
    tab.enter("#delete", confirm="twice")
    brokers.run("topic", "delete", "twice", "--yes")
    brokers.run("topic", "create", "twice")
    tab.submit("was deleted and created again")
    assert "twice" in brokers.run("topic", "list").split()


def test_the_only_super_user_cannot_delete_itself(tab, brokers):
    tab.go("/users")
    tab.enter("[title='Delete admin']", confirm="admin")
    tab.submit("the last super user")
    assert "admin" in brokers.run("user", "list")


def test_only_the_changes_that_the_acls_allow_are_offered(tab, brokers):
    brokers.run("group", "reset", "watched", "--topic", "read", "--to", "start")
    create_user(brokers, "viewer")
    for operations, resource in ("describe,describe-configs", "cluster"), ("describe,alter", "topic:read"), ("describe", "group:watched"):
        brokers.run("acl", "allow", "viewer", operations, resource)
    become(tab, brokers, "viewer")
    for page, parameters, text in [("/users", {}, "admin"), ("/acls", {}, "viewer"), ("/quotas", {}, "user:admin"), ("/topics", {}, "read"),
                                   ("/group", {"name": "watched"}, "Committed"), ("/topic", {"name": "read"}, "Add partitions")]:
        tab.go(page, **parameters)
        tab.sees(text)
        assert tab.evaluate("document.querySelectorAll('#create, #delete, #reset, .row-actions').length") == 0, page


@pytest.mark.parametrize("operations, offered", [
    ("describe,alter-configs", ["/quotas"]),
    ("alter,describe-configs", ["/users", "/acls"]),
    ("alter,alter-configs", ["/users", "/acls", "/quotas", "/mqtt/rules", "/mqtt/bridges"]),
])
def test_each_right_on_the_cluster_offers_its_own_changes(tab, brokers, operations, offered):
    user = operations.replace(",", "-and-")
    create_user(brokers, user)
    brokers.run("acl", "allow", user, operations, "cluster")
    become(tab, brokers, user)
    # The rights come with the brokers.
    tab.go("/brokers")
    tab.sees("Broker 1")
    for page in "/users", "/acls", "/quotas", "/mqtt/rules", "/mqtt/bridges":
        tab.go(page)
        assert tab.count_of("#create") == (page in offered), page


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
