"""The steps on the page of a failed test."""

import json
import re

import pytest

from harness.mqtt import wire
from harness.mqtt.wire import Message

from .clients import connect, mqtt, produce_request, producer, send

pytestmark = pytest.mark.timeout(300)


def failed_run(cluster):
    """Returns the data of the page, and its steps."""
    run = json.loads(re.search(r'application/json">(.*?)</script>', cluster.timeline("test", "first\nsecond"))[1])
    return run, [event for event in run["events"] if "step" in event]


def kinds(events, *wanted):
    return [event["kind"] for event in events if event["kind"] in wanted]


@pytest.mark.highwater(settings={"broker.session.timeout.ms": 10_000})
def test_the_steps_of_a_lost_record_have_the_election_and_the_truncation(cluster):
    connection = connect(cluster, *cluster.resolve("leader:t/0"))
    connection.call(*produce_request(b"kept"))
    cluster.isolate("leader:t/0")
    connection.call(*produce_request(b"lost", acks=1))
    cluster.advance(30)
    cluster.heal()
    cluster.start("all")
    cluster.wait_until_healthy()
    run, steps = failed_run(cluster)
    expected = ["fault", "ack_leader", "election", "truncation"]
    assert kinds(steps, *expected) == expected
    assert kinds(run["events"], "fault") == ["fault"]
    assert run["is_test"] and run["events"][-1]["text"] == "The test failed"
    assert (run["violation"]["records"], run["violation"]["detail"]) == ([["t-0", 1]], "first\nsecond")


@pytest.mark.highwater(nodes=1)
@pytest.mark.parametrize("idempotent, expected", [(False, ["fault", "write", "append", "write", "append"]), (True, ["fault"])])
def test_the_steps_of_a_duplicate_have_both_appends(cluster, idempotent, expected):
    cluster.drop_responses("Produce")
    send(producer(cluster, enable_idempotence=idempotent))
    assert kinds(failed_run(cluster)[1], "fault", "write", "append") == expected


@pytest.mark.highwater(nodes=1)
def test_an_mqtt_publish_is_linked_to_its_offset(highwater):
    client = mqtt(highwater, "c")
    client.publish(Message("a", b"other"))
    highwater.drop_responses("PUBLISH")
    client.send(wire.publish(Message("a", b"twice"), 7))
    client.closed_with()
    mqtt(highwater, "c").publish(Message("a", b"twice"))
    run, steps = failed_run(highwater)
    assert run["violation"]["records"] == [["mqtt.messages-0", 1], ["mqtt.messages-0", 2]]
    assert kinds(steps, "write", "append", "ack_all") == ["write", "append", "ack_all"] * 2
    assert {step.get("partition") for step in steps if step["kind"] == "ack_all"} == {"mqtt.messages-0"}
