"""A name is what it looks like."""

import pytest

from .accounts import become, create_user
from .test_modules import call


@pytest.fixture(autouse=True)
def logged_in(tab, brokers):
    become(tab, brokers, "admin")


def test_only_a_space_between_two_words_is_left_as_it_is(tab):
    names = {"a b": "a b", " a ": "␣a␣", "   ": "␣␣␣", "a  b": "a␣␣b", "a /b": "a␣/b", "topic: a": "topic:␣a", "a\u00a0b": r"a\u00a0b"}
    assert call(tab, "names", "({ spelled }, names) => names.map(spelled)", list(names)) == list(names.values())


@pytest.mark.parametrize("path, field, others", [
    ("/acls", "user", {"permission": "deny", "name": "orders", "operation": "read"}),
    ("/quotas", "user", {"producer_byte_rate": "1MiB"}),
    ("/users", "name", {"password": "x", "repeated": "x"}),
])
def test_a_user_with_a_space_at_an_end_is_refused_and_others_are_spelled(tab, path, field, others):
    tab.go(path)
    tab.enter("#create", **others)
    assert tab.count_of("dialog input:not([autocapitalize=none])") == 0
    for name, shown in [("bob ", "bob␣"), (" bob", "␣bob"), ("   ", "␣␣␣")]:
        tab.enter(**{field: name})
        tab.sees(f"The name is {shown}:", within="dialog")
        tab.submit("must not start or end with a space")
    tab.save(f"space{path.replace('/', '-')}")
    tab.enter(**{field: "bob  smith"})
    tab.submit()
    tab.sees("bob␣␣smith", within="tbody")


def test_a_space_is_shown_in_a_mapping_rule(tab):
    tab.go("/mqtt/rules")
    tab.enter("#create", filter="plant/temp ", topic="plant")
    tab.sees("The name is plant/temp␣:", within="dialog")
    tab.submit()
    tab.sees("plant/temp␣", within="tbody")


def test_a_space_is_shown_in_a_group_and_in_the_tree(tab, brokers):
    brokers.run("pub", "hall /lamp", "on", "--retain", "-q", 1)
    brokers.run("group", "reset", "billing ", "--topic", "mqtt.messages", "--to", "start")
    tab.go("/groups")
    tab.activate("a[title='billing ']")
    tab.sees("billing␣", within="h1")
    tab.go("/mqtt/tree", path="hall /lamp")
    tab.sees("hall␣", within=".tree")
    tab.sees("hall␣/lamp", within=".panel h2")


def test_a_space_is_shown_in_a_subject_and_in_the_series_of_a_chart(tab, brokers):
    (schema := brokers.directory / "int.avsc").write_text('"int"')
    brokers.run("schema", "register", "tank-value ", schema)
    for name in ("tank/level", "tank/level "):
        brokers.run("pub", name, '{"cm ": 1}', "-q", 1)
    tab.go("/mqtt/tree", path="tank/+")
    tab.sees("tank/level cm␣", "tank/level␣ cm␣", within=".numbers")
    tab.go("/mqtt/tree", publish="mqtt")
    tab.sees("tank-value␣", within="[name=valueSubject]")


@pytest.mark.parametrize("path, fields", [("/acls", {"name": "orders", "operation": "write"}), ("/quotas", {"consumer_byte_rate": "1MiB"})])
def test_a_rule_for_a_user_who_does_not_exist_gets_a_note(tab, brokers, path, fields):
    create_user(brokers, "dave")
    tab.go(path)
    for user in ("dvae", "dave", "*"):
        tab.enter("#create", user=user, **fields)
        tab.submit()
        assert (f"There is no user {user}" in tab.text(".toast")) == (user == "dvae")
