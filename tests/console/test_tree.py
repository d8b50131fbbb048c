"""The topic tree of devices that only publish."""

import json

from harness.browser import TIMEOUT
from harness.checks import eventually

from .test_admin import admin_password, basic
from .test_login import log_in

NAME_COUNT = 1_000_000


def prepare(brokers):
    brokers.run("user", "set", "alice", "--new-password-file", "/dev/stdin", text="alice")
    brokers.run("acl", "allow", "alice", "subscribe", "mqtt:home/#")
    brokers.run("acl", "deny", "alice", "subscribe", "mqtt:home/safe/#")
    brokers.run("pub", "home/lamp", "on", "--retain", "-q", 1)
    for name, payload in [("home/door", "open"), ("home/door", "closed"), ("home/safe/code", "1234"), ("office/door", "x")]:
        brokers.run("pub", name, payload, "-q", 1)


def messages(rows):
    """The level, the latest message, and the numbers of names and retained messages."""
    return [(row[0], row[1], row[3], row[4]) for row in rows]


def test_a_user_sees_only_the_names_that_it_may_subscribe_to(tab, brokers):
    # The broker then remembers names that alice must not see.
    admin = basic("admin", admin_password(brokers))
    eventually(lambda: len(brokers.api("mqtt/tree", headers=admin)[1]["children"]) == 2, "all names", TIMEOUT)
    log_in(tab, "alice", "alice")
    tab.sees("alice", within=".sidebar")
    tab.go("/mqtt/tree", open="home")
    tab.rows(lambda rows: len(rows) > 2 and messages(rows) == [("home", "", "2", "1"), ("door", "closed", "1", "0"), ("lamp", "on", "1", "1")])
    for path in ("home/safe", "office"):
        assert brokers.api(f"mqtt/tree?path={path}", headers=basic("alice", "alice"))[1]["children"] == []
    tab.activate("#logout")


def test_a_device_that_only_publishes_appears_with_its_latest_message(tab, brokers):
    log_in(tab, "admin", admin_password(brokers))
    tab.sees("admin", within=".sidebar")
    tab.go("/mqtt/tree", open=["home", "garden"])
    tab.sees("office", "safe", "closed")
    for payload in ("dry", "wet"):
        brokers.run("pub", "garden/soil", payload)
        tab.rows(lambda rows: any(row[:2] == ["soil", payload] and row[2].endswith(("just now", " ago")) for row in rows))
    tab.save("tree-published")
    _, topic = brokers.api("topic?name=mqtt.messages", headers=basic("admin", admin_password(brokers)))
    for one in topic["partitions"]:
        brokers.run("topic", "delete-records", "mqtt.messages", "-p", one["partition"], "--before", "end", "--yes")
    tab.rows(lambda rows: messages(rows) == [("home", "", "0", "1"), ("lamp", "on", "0", "1")])


def test_of_a_million_names_the_most_recent_are_shown(tab, brokers):
    records = (json.dumps({"key": f"fleet/{n // 1000:03}/{n % 1000:03}", "value": "1"}) for n in range(NAME_COUNT))
    brokers.run("produce", "mqtt.messages", "-i", "jsonl", "-p", 0, text="\n".join(records))
    tab.go("/mqtt/tree", open="fleet")
    tab.sees("the tree has the most recent ones")
    tab.rows(lambda rows: ["999", "1,000"] in [row[0:4:3] for row in rows])
    tab.save("tree-million")
    _, root = brokers.api("mqtt/tree", headers=basic("admin", admin_password(brokers)))
    # The cache has at most 16 MiB, which hold about 86,000 of these.
    assert 60_000 < root["children"][0]["published"] < 90_000, root
    tab.fill("path", "fleet/000/000")
    tab.press("Enter")
    tab.rows(lambda rows: [row[1] for row in rows] == ["1"], within=".history")
