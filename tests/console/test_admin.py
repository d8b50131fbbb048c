"""Administration of three brokers with logins and ACLs."""

import base64
import json
import re

import pytest

from .test_login import log_in

PASSWORD = "a sécret of bob"


def prepare(brokers):
    brokers.run("topic", "create", "events", "-p", 3, "-r", 3)
    for partition in range(3):
        brokers.produce("events", [{"value": "x"}] * 10, partition)
    brokers.run("user", "set", "mallory", "--new-password-file", "/dev/stdin", text="mallory")


@pytest.fixture(autouse=True)
def logged_in(tab, brokers):
    if tab.count_of(".login"):
        log_in(tab, "admin", admin_password(brokers))
        tab.sees("admin", within=".sidebar")


def admin_password(brokers):
    return (brokers.directory / "secure/admin.password").read_text().strip()


def basic(user, password):
    return {"Authorization": "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()}


def audited(tab, brokers, count, **fields):
    """The audit records that have `fields`, once there are `count` of them."""

    def find():
        records = (json.loads(one["value"]) for one in brokers.consume("__audit_log"))
        return [one for one in records if fields.items() <= one.items()]

    tab.until("0", lambda _: len(find()) >= count)
    return find()


def test_a_topic_is_created_altered_and_deleted_after_a_confirmation(tab, brokers):
    tab.go("/topics")
    tab.enter("#create", name="orders", partitions=2, replicas=9, settings="retention.ms=2h")
    tab.submit("Unable to replicate the partition")
    tab.save("admin-create-topic")
    tab.enter(replicas=3)
    tab.submit()
    tab.go("/topic", name="orders", tab="settings", changed=1)
    tab.sees("7200000")
    brokers.produce("orders", [{"value": "x"}] * 3, 0)
    tab.enter("[title='Change retention.ms']", value="1h")
    tab.submit("has 3 records")
    tab.submit("Type orders to confirm")
    tab.enter(confirm="orders")
    tab.submit()
    tab.sees("3600000")
    tab.enter("[title='Change retention.ms']", source="default")
    tab.submit()
    tab.rows(lambda rows: all(not row[0].startswith("retention.ms") for row in rows))
    tab.enter("#add-partitions", partitions=4)
    tab.submit()
    tab.sees("Partitions4")
    tab.enter("#delete", confirm="order")
    tab.submit("4 partitions")
    tab.save("admin-delete-topic")
    tab.press("Escape")
    assert "orders" in brokers.run("topic", "list")
    tab.enter("#delete", confirm="orders")
    tab.submit()
    assert "orders" not in brokers.run("topic", "list")


def test_a_reset_commits_exactly_the_previewed_offsets(tab, brokers):
    def committed():
        plan = brokers.run("group", "reset", "billing", "--topic", "events", "--to", "end", "--dry-run", "-o", "json")
        return [row["before"] for row in json.loads(plan)]

    brokers.run("group", "reset", "billing", "--topic", "events", "--to", 4)
    tab.go("/group", name="billing")
    tab.enter("#reset", to="time", time="2020-01-01T00:00")
    tab.submit("reads up to 12 records again")
    # A changed field discards the plan.
    tab.enter(to="before_end", before_end=1)
    tab.submit("skips up to 15 records")
    tab.save("admin-reset")
    assert committed() == [4, 4, 4]
    brokers.produce("events", [{"value": "after the preview"}])
    tab.submit()
    assert committed() == [9, 9, 9]
    tab.enter("#delete", confirm="billing")
    tab.submit()
    assert "billing" not in brokers.run("group", "list")


def test_a_share_group_is_shown_reset_and_deleted(tab, brokers):
    brokers.run("topic", "create", "jobs", "-p", 1)
    brokers.produce("jobs", [{"value": str(number)} for number in range(10)])
    brokers.run("group", "alter", "workers", "-c", "share.auto.offset.reset=earliest", "-c", "errors.deadletterqueue.topic.name=dlq.jobs")
    brokers.run("consume", "jobs", "--share", "workers", "-n", 4)
    tab.go("/groups")
    tab.rows(lambda rows: any(row[:4] == ["workers", "Empty", "share", "jobs"] and row[6] == "6" for row in rows))
    tab.go("/group", name="workers")
    tab.sees("share group", "Start offset", "Dead letters go to dlq.jobs")
    tab.enter("#reset", to="offset", offset=1)
    tab.submit("even if already accepted")
    tab.save("share-group-reset")
    tab.submit()
    assert brokers.run("consume", "jobs", "--share", "workers", "-n", 1).strip() == "1"
    tab.enter("#delete", confirm="workers")
    tab.submit()
    assert "workers" not in brokers.run("group", "list")

    for _ in range(2):
        brokers.spawn("consume", "jobs", "--share", "workers")
    tab.go("/group", name="workers")
    tab.rows(lambda rows: [row[:3] + row[4:7] for row in rows] == [["jobs", "0", "2", "10", "10", "0"]])
    tab.save("share-group")
    tab.go("/group", name="workers", tab="members")
    tab.rows(lambda rows: [row[3:] for row in rows] == [["jobs 0"]] * 2)


def test_users_acls_and_quotas_take_effect_and_no_password_is_returned(tab, brokers):
    tab.go("/users")
    tab.enter("#create", name="admin", password=PASSWORD, repeated=PASSWORD)
    tab.submit("exists")
    tab.enter(name="bob")
    tab.submit()
    tab.sees("bob", "SCRAM-SHA-512")
    tab.save("admin-users")
    bob = basic("bob", PASSWORD)
    assert brokers.api("topic?name=events", headers=bob)[0] == 403
    tab.go("/acls")
    tab.enter("#create", user="bob", name="ev/#", operation="read")
    tab.submit("matches no topic")
    tab.save("admin-add-acl")
    tab.enter(name="ev*")
    tab.submit()
    assert brokers.api("topic?name=events", headers=bob)[0] == 200
    tab.enter("#create", user="*", permission="deny", type="mqtt", name="keys/%u", operation="publish, subscribe")
    tab.submit()
    tab.sees("3 ACLs")
    tab.save("admin-acls")
    tab.enter("[title='Delete allow bob read topic:ev*']")
    tab.submit()
    tab.sees("2 ACLs")
    assert brokers.api("topic?name=events", headers=bob)[0] == 403

    tab.go("/quotas")
    tab.enter("#create", user="bob", producer_byte_rate="1MiB", consumer_byte_rate="2MiB", request_percentage=50)
    tab.submit()
    tab.enter("[title='Edit user:bob']", consumer_byte_rate="")
    tab.save("admin-quotas")
    tab.submit()
    (entry,) = json.loads(brokers.run("quota", "list", "-o", "json"))
    assert entry["quotas"] == {"producer_byte_rate": 1 << 20, "request_percentage": 50}
    tab.enter("[title='Delete user:bob']")
    tab.submit()
    tab.sees("No quotas")

    _, listed = brokers.api("admin/users", headers=basic("admin", admin_password(brokers)))
    assert {"name": "bob", "mechanisms": ["SCRAM-SHA-256", "SCRAM-SHA-512"]} in listed["users"]
    assert PASSWORD not in str(audited(tab, brokers, 1, action="AlterUserScramCredentials", interface="http"))
    tab.go("/users")
    tab.enter("[title='Delete bob']", confirm="bob")
    tab.submit()
    assert brokers.api("topics", headers=bob)[0] == 401


def test_only_the_selected_client_is_disconnected(tab, brokers):
    for name in ("door", "lamp"):
        brokers.spawn("sub", "home/#", "--client-id", name)
        tab.until("0", lambda _: name in brokers.run("client", "list"))
    tab.go("/clients")
    tab.sees("door", "lamp")
    tab.save("admin-clients")
    tab.enter("[title='Disconnect door']")
    tab.submit()
    tab.sees("Closed 1 connection.", within=".toast")
    tab.go("/mqtt/session", client_id="lamp")
    tab.enter("#disconnect")
    tab.submit()
    tab.sees("Closed 1 connection.", within=".toast")


def test_a_change_of_one_rule_or_bridge_keeps_the_others(tab, brokers):
    brokers.run("map", "set", "plant/#", "plant")
    tab.go("/mqtt/rules")
    tab.enter("#create", filter="plant/+/alarm", topic="alarms", levels="2")
    tab.submit()
    tab.sees("must now send keys that match plant/+/alarm to alarms", within=".toast")
    tab.enter("#create", kind="expose", filter="kafka", topic="events")
    tab.submit()
    tab.enter("[title='Edit kafka/events/#']", position=1)
    tab.submit()
    tab.rows(lambda rows: [row[2] for row in rows] == ["events", "alarms", "plant", "mqtt.messages"])
    tab.save("admin-rules")
    tab.enter("[title='Delete plant/#']")
    tab.submit()
    rules = json.loads(brokers.run("map", "list", "-o", "json"))
    assert [(one["topic"], one["hashed_levels"]) for one in rules] == [("events", []), ("alarms", [2]), ("mqtt.messages", [])]

    brokers.run("config", "set", "mqtt.bridges=old mqtt://127.0.0.1:1 in=a/#")
    tab.go("/mqtt/bridges")
    tab.enter("#create", name="cloud", address="mqtt://127.0.0.1:1", options="out=plant/#\npassword=secret")
    tab.submit("is invalid")
    tab.save("admin-add-bridge")
    tab.enter(options="out=plant/#\nlocal.user=admin")
    tab.submit()
    tab.rows(lambda rows: [row[0] for row in rows if re.match("Not connected.*connection refused", row[1])] == ["old", "cloud"])
    tab.save("admin-bridges")
    for name, rest in [("old", "cloud mqtt://127.0.0.1:1 out=plant/# local.user=admin"), ("cloud", "")]:
        tab.enter(f"[title='Delete {name}']", confirm=name)
        tab.submit()
        assert json.loads(brokers.run("config", "get", "mqtt.bridges", "-o", "json"))[0]["value"] == rest


def test_a_link_shows_its_lag_and_its_problem_but_not_its_password(tab, brokers):
    config = brokers.directory / "hq.properties"
    config.write_text("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username=site\nsasl.password=hunter2\n")
    brokers.run("topic", "create", "pushed", "-p", 1, "-r", 3)
    brokers.produce("pushed", [{"value": "x"}] * 7, 0)
    brokers.run("link", "add", "hq", "--to", "127.0.0.1:1", "--topics", "pushed", "--client-config", config)
    admin = basic("admin", admin_password(brokers))
    tab.until("0", lambda _: brokers.api("admin/links", headers=admin)[1]["links"][0]["lag_records"] == 7)
    tab.go("/links")
    tab.rows(lambda rows: [row[:3] for row in rows] == [["hq", "Failing", "7"]])
    tab.sees("127.0.0.1:1", within=".notice")
    tab.save("admin-links")
    assert "hunter2" not in json.dumps(brokers.api("admin/links", headers=admin))
    brokers.run("link", "remove", "hq", "--yes")


def test_a_change_through_any_broker_is_audited_once_as_http(tab, brokers):
    admin, mallory = basic("admin", admin_password(brokers)), basic("mallory", "mallory")
    # Two of the brokers forward to the controller, and two to the group's coordinator.
    for broker in (1, 2, 3):
        for path, body in [
            ("topics/alter", {"name": "events", "partitions": 3 + broker}),
            ("groups/reset", {"group": "audited", "topic": "events", "offsets": {0: broker}}),
        ]:
            assert brokers.api(f"admin/{path}", body, mallory, broker)[0] == 403
            assert brokers.api(f"admin/{path}", body, admin, broker) == (200, {})
    for fields in [
        {"action": "CreatePartitions", "resource": "topic:events", "principal": "User:admin", "outcome": "success"},
        {"action": "OffsetCommit", "resource": "group:audited", "principal": "User:admin", "outcome": "success"},
        {"action": "alter", "resource": "topic:events", "principal": "User:mallory", "outcome": "denied"},
    ]:
        assert [one["interface"] for one in audited(tab, brokers, 3, **fields)] == ["http"] * 3


def test_every_operation_needs_a_login_and_an_acl(tab, brokers):
    acl = {"permission": "allow", "user": "mallory", "operation": "all", "resource": "cluster", "host": "*"}
    reads = ["clients", "users", "acls", "quotas", "rules", "bridges", "links", "sites", "groups/reset-plan?group=g&topic=events&to=end"]
    mallory = basic("mallory", "mallory")
    assert brokers.api("history", headers=mallory) == (200, {"samples": []})

    def check(path, body=None):
        assert brokers.api(f"admin/{path}", body)[0] == 401, path
        status, response = brokers.api(f"admin/{path}", body, mallory)
        assert status == 403 and "highwater acl allow mallory" in response["error"], (path, response)

    for path in [*reads, "rebalance", "rebalance/plan"]:
        check(path)
    # The right to read does not suffice for a change.
    brokers.run("acl", "allow", "mallory", "describe,describe-configs", "cluster", "topic:*", "group:*")
    for path in ("topics/create", "topics/delete", "groups/delete", "users/delete"):
        check(path, {"name": "events"})
    check("topics/alter", {"name": "events", "settings": {"retention.ms": "1"}})
    check("groups/reset", {"group": "g", "topic": "events", "offsets": {0: 0}})
    check("clients/disconnect", {"user": "admin"})
    check("sessions/delete", {"client_id": "door"})
    check("users/set", {"name": "admin", "password": "stolen"})
    check("acls/create", acl)
    check("acls/delete", acl | {"operation": "describe"})
    check("quotas/set", {"entity": ["user:admin"], "quotas": {"producer_byte_rate": "1"}})
    check("rules/set", {"filter": "stolen/#", "topic": "stolen"})
    check("bridges/set", {"definition": "stolen mqtt://127.0.0.1:1 out=#"})
    check("rebalance/start", {})
    check("rebalance/cancel", {})


def test_a_producer_id_above_2_to_the_53_is_shown_exactly(tab, brokers):
    brokers.produce("ids", [{"value": "v"}])
    tab.go("/topic", name="ids", tab="messages", record="0:0")
    text = tab.evaluate("""fetch('api/records?topic=ids', {
        headers: { Authorization: `Bearer ${localStorage.getItem('highwater.token:/')}` } }).then(it => it.text())""")
    producer_id = json.loads(text)["records"][0]["kafka"]["producer_id"]
    assert producer_id > 2**53
    tab.sees(str(producer_id), within=".as-kafka")


def test_the_form_warns_of_a_record_that_no_subscriber_gets(tab, brokers):
    brokers.run("map", "set", "lamps/#", "lamps")
    tab.go("/topic", name="lamps", tab="messages", publish="kafka")
    tab.fill("key", "door")
    tab.activate(".publish [type=submit]")
    tab.sees("Written to lamps", "Produce it to mqtt.messages", within=".publish")
