"""A number or a green state is true, or is shown as unknown or partial."""

import json

import pytest

from harness.mqtt.raw import Raw

from .accounts import become, create_user
from .brokers import Brokers
from .test_modules import call

RECORDS = [{"value": "x"}] * 100


@pytest.fixture(autouse=True)
def logged_in(tab, brokers):
    become(tab, brokers, "admin")


@pytest.fixture
def other(brokers):
    """A second cluster, without logins."""
    second = Brokers.single(brokers.launcher)
    yield second
    if second.process.popen:
        second.process.kill()


def shows_link(tab, name, *cells):
    """Waits for the state, lag, behind, missed, skipped and partitions of a link."""
    tab.go("/links", q=name)
    tab.rows(lambda rows: [row[1:7] for row in rows] == [list(cells)])


def test_an_unknown_or_partial_value_is_neither_zero_nor_green(tab):
    figures = """async ({ figureText }) => {
        const { count, duration, byteRate } = await import('./js/format.js');
        const partial = [[0, count], [7, count], [0, duration], [0, byteRate]].map(it => [...it, 'why']);
        return [[null], [NaN], [0], [7], ...partial].map(it => figureText(...it));
    }"""
    assert call(tab, "ui/figure", figures) == ["–", "–", "0", "7", "–", "≥ 7", "–", "–"]
    tones = "({ status }) => [['Up', 'ok'], ['Up', 'ok', 'why'], [null, 'ok'], ['Down', 'bad', 'why']].map(it => status(...it).attributes.class)"
    assert [names.split()[-1] for names in call(tab, "ui/figure", tones)] == ["ok", "neutral", "neutral", "bad"]


def test_partitions_without_an_offset_make_the_lag_a_lower_bound(tab, brokers):
    brokers.run("topic", "create", "thirds", "-p", 3)
    for partition in range(3):
        brokers.produce("thirds", RECORDS, partition)
    brokers.run("group", "reset", "partial", "--topic", "thirds", "-p", 0, "--to", 39)
    tab.go("/topic", name="thirds", tab="groups")
    tab.rows(lambda rows: rows == [["partial", "1", "≥ 61"]])
    for page in "/groups", "/":
        tab.go(page)
        tab.rows(lambda rows: any(row[0] == "partial" and "≥ 61" in row for row in rows))
    tab.go("/group", name="partial")
    tab.sees("Lag≥ 61", "no offset in some partitions")
    tab.enter("#reset", to="end")
    tab.submit("skips up to 261 records")
    tab.submit()
    tab.sees("Lag0")


def test_deleted_records_are_a_loss_and_no_lag(tab, brokers):
    brokers.produce("trimmed", RECORDS)
    brokers.run("group", "reset", "late", "--topic", "trimmed", "--to", 10)
    brokers.run("topic", "delete-records", "trimmed", "-p", 0, "--before", 80, "--yes")
    tab.go("/topic", name="trimmed")
    tab.sees("lag 2070 deleted")
    tab.go("/groups")
    tab.rows(lambda rows: any(row[0] == "late" and "20" in row for row in rows))
    tab.go("/group", name="late")
    tab.sees("Lag20", "Deleted before the group read them: 70 offsets")
    tab.save("group-with-loss")
    tab.enter("#reset", to="end")
    tab.submit("skips up to 20 records")


def test_a_dead_letter_topic_that_would_block_is_named(tab, brokers):
    brokers.produce("jobs", RECORDS)
    brokers.run("group", "alter", "workers", "-c", "share.auto.offset.reset=earliest", "-c", "errors.deadletterqueue.topic.name=dlq.missing")
    brokers.run("consume", "jobs", "--share", "workers", "-n", 1)
    tab.go("/group", name="workers")
    tab.sees("will block the group, because dlq.missing does not exist")
    create_user(brokers, "foreman")
    brokers.run("acl", "allow", "foreman", "describe,describe-configs", "group:workers")
    brokers.run("acl", "allow", "foreman", "describe", "topic:dlq.missing")
    become(tab, brokers, "foreman")
    tab.go("/group", name="workers")
    tab.sees("The dead-letter topic does not exist")
    brokers.run("topic", "create", "dlq.missing")
    tab.reload()
    tab.sees("The dead-letter topic could not be checked")
    become(tab, brokers, "admin")
    tab.go("/group", name="workers")
    tab.sees("is not enabled for them")


def test_a_link_shows_no_zero_that_is_hidden_or_unknown(tab, brokers):
    brokers.produce("pushed", RECORDS)
    brokers.run("link", "add", "hidden", "--to", "127.0.0.1:1", "--topics", "pushed")
    create_user(brokers, "watcher")
    brokers.run("acl", "allow", "watcher", "describe", "cluster")
    become(tab, brokers, "watcher")
    shows_link(tab, "hidden", "Failing", "–", "–", "–", "–", "–")


def test_a_pull_link_without_its_source_shows_no_zero(tab, brokers):
    brokers.run("link", "add", "mirror", "--from", "127.0.0.1:1", "--topics", "far.*")
    shows_link(tab, "mirror", "Failing", "–", "–", "–", "–", "–")


def test_a_link_names_the_topics_that_it_does_not_find(tab, brokers, other):
    brokers.produce("present", RECORDS)
    for name, topics in [("typo", "ordres"), ("half", "present,absent")]:
        brokers.run("link", "add", name, "--to", other.ready["kafka"], "--topics", topics)
    shows_link(tab, "typo", "No topics", "0", "0 s", "0", "0", "0")
    tab.sees("typo, topic ordres: No such topic is copied", "half, topic absent: No such topic is copied")
    assert "topic ordres: no such topic" in brokers.run("link", "status", "typo")


def test_an_idle_push_link_fails_when_the_other_cluster_dies(tab, brokers, other):
    brokers.produce("quiet", RECORDS)
    brokers.run("link", "add", "idle", "--to", other.ready["kafka"], "--topics", "quiet")
    tab.go("/links", q="idle")
    tab.rows(lambda rows: [row[1:3] for row in rows] == [["Running", "0"]])
    other.process.kill()
    tab.rows(lambda rows: [row[1] for row in rows] == ["Failing"])


def test_a_link_shows_the_records_that_were_skipped(tab, brokers, other):
    other.run("topic", "create", "large", "-p", 1, "-c", "max.message.bytes=500")
    brokers.produce("large", [{"value": "".join(map(str, range(2000)))}])
    brokers.run("link", "add", "narrow", "--to", other.ready["kafka"], "--topics", "large")
    tab.go("/links", q="narrow")
    tab.rows(lambda rows: [row[1] for row in rows] == ["Blocked"])
    brokers.run("link", "skip", "narrow", "--all", "--yes")
    shows_link(tab, "narrow", "Running", "0", "0 s", "0", "1", "1")
    tab.save("links")


def test_a_bridge_whose_message_is_rejected_is_not_green(tab, brokers):
    remote = Brokers.single(brokers.launcher, {"mqtt.max.packet.bytes": 1024})
    brokers.run("config", "set", f"mqtt.bridges=small mqtt://{remote.ready['mqtt']} out=sensors/# local.user=admin")
    tab.go("/mqtt/bridges")
    tab.rows(lambda rows: [row[1] for row in rows] == ["Connected"])
    brokers.run("pub", "sensors/a", "x" * 2000, "-q", 1)
    tab.rows(lambda rows: rows[0][1].startswith("Not forwarding") and "sensors/a" in rows[0][1] and rows[0][5] != "0")
    tab.save("bridge-blocked")
    tab.go("/")
    tab.sees("bridge_down", within=".health")


def test_a_session_shows_what_it_lost_and_what_is_not_counted(tab, brokers):
    brokers.run("map", "set", "valves/#", "valves")
    password = (brokers.directory / "secure/admin.password").read_text().strip()
    for name, topic_filter in [("loser", "valves/#"), ("sharer", "$share/g/pumps/#")]:
        client = Raw(brokers.ready["mqtt"], 4)
        assert client.connect(name, clean=False, login=("admin", password)) == 0
        assert client.subscribe(topic_filter) == [1]
        client.disconnect()
    for name in ("valves/1", "valves/1", "pumps/1"):
        brokers.run("pub", name, "open", "-q", 1)
    tab.go("/mqtt/sessions", q="er")
    tab.rows(lambda rows: [row[7] for row in rows] == ["2", "–"])
    for partition in brokers.consume("valves")[:1]:
        brokers.run("topic", "delete-records", "valves", "-p", partition["partition"], "--before", "end", "--yes")
    tab.rows(lambda rows: rows[0][7] == "0 2 deleted")
    tab.save("sessions-with-loss")
    for name, text in [("loser", "already lost 2 deleted offsets"), ("sharer", "1 message for its shared subscriptions")]:
        tab.go("/mqtt/session", client_id=name)
        tab.enter("#delete")
        tab.sees(text, within="dialog")


@pytest.mark.parametrize("code, pages", [
    ("link_holds_writers", ["/topic", "/topics", "/links", "/mqtt/bridges"]),
    ("link_backlog", ["/topic", "/topics", "/links", "/mqtt/bridges"]),
    ("mqtt_sessions_ended", ["/mqtt/sessions"]),
])
def test_a_backlog_that_holds_writers_or_is_lost_shows_on_the_pages_that_it_concerns(tab, brokers, code, pages):
    held, free = f"held.{code}", f"free.{code}"
    brokers.run("topic", "create", held, free)
    brokers.run("link", "add", code, "--to", "127.0.0.1:1", "--topics", held)
    brokers.run("bridge", "add", code, "mqtt://127.0.0.1:1", "out=held/#", "local.user=admin")
    # The real reasons need a volume that is nearly full.
    reason = json.dumps({"code": code, "severity": "degraded", "message": "The backlog is large.", "brokers": [1], "details": [held]})
    tab.evaluate(f"""(original => fetch = async (url, options) => {{
        const response = await original(url, options);
        if (url !== 'api/cluster') return response;
        const cluster = await response.json();
        cluster.health.reasons.push({reason});
        return Response.json(cluster);
    }})(fetch.bind(window)), 0""")
    for page in pages:
        tab.go(page, name=held)
        tab.sees(f"The backlog is large. Among the affected: {held}.")
    tab.go("/topic", name=free)
    assert "The backlog is large" not in tab.sees(free, "Retention")
    brokers.run("bridge", "remove", code, "--yes")


def test_counts_that_the_acls_may_reduce_are_lower_bounds(tab, brokers):
    brokers.run("topic", "create", "visible")
    brokers.run("group", "reset", "unseen", "--topic", "visible", "--to", "start")
    create_user(brokers, "guest")
    become(tab, brokers, "guest")
    for page in "/", "/topics":
        tab.go(page)
        tab.sees("No topics that you may see")
    brokers.run("acl", "allow", "guest", "describe", "topic:visible")
    tab.sees("≥ 1 topic")
    tab.go("/")
    tab.sees("Topics≥ 1", "Consumer groups–", "Log size–", "No consumer groups that you may see")
    brokers.run("acl", "allow", "guest", "describe", "cluster")
    tab.reload()
    tab.sees("Topics≥ 1", "Consumer groups–")


def test_the_acls_of_a_user_are_its_own_and_those_for_everyone(tab, brokers):
    create_user(brokers, "al")
    for user in ("al", "alice", "*"):
        brokers.run("acl", "allow", user, "read", "topic:alarms")
    tab.go("/users")
    tab.activate("a[href$='user=al']")
    tab.rows(lambda rows: [row[1] for row in rows] == ["everyone", "al"])


def test_a_login_that_ends_with_its_user_gives_that_reason(tab, brokers):
    create_user(brokers, "leaver")
    become(tab, brokers, "leaver")
    brokers.run("user", "delete", "leaver", "--yes")
    tab.sees("has ended: your user was changed or deleted. Log in")
