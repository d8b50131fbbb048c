"""What a bridge sends after its filters have changed, and in which order after a rejection."""

from harness.mqtt.client import numbered
from harness.mqtt.wire import Message
from harness.process import run

from .brokers import Mosquitto, highwater
from .test_bridge import Link, connected, settings
from .test_bridge_rejections import ACLS, add_bridge, await_blocked, command


def set_filters(local, link, filters):
    definition = settings(link.address, filters)["mqtt.bridges"]
    run(local.binary, "config", "set", "--yes", f"mqtt.bridges={definition}", "-b", local.cluster.bootstrap)


def test_a_new_filter_sends_its_retained_messages_after_the_backlog_and_no_history(launcher):
    remote, local = Mosquitto(launcher), highwater(launcher)
    link = Link(remote)
    set_filters(local, link, "out=up/#")
    reader, publisher = remote.subscriber("up/#", "alarms/#"), connected(local).connect()
    backlog = numbered("up/a", 50)
    with link.outage():
        publisher.publish(Message("alarms/old"), Message("alarms/state", b"on", retain=True), *backlog, Message("alarms/old"))
        set_filters(local, link, "out=up/# out=alarms/#")
    reader.expect([*backlog, Message("alarms/state", b"on")])
    publisher.publish(Message("alarms/new"))
    reader.expect([Message("alarms/new")])


def test_a_removed_filter_leaves_the_backlog_of_the_others(launcher):
    remote, local = Mosquitto(launcher), highwater(launcher)
    link = Link(remote)
    set_filters(local, link, "out=kept out=removed")
    reader, publisher = remote.subscriber("kept", "removed"), connected(local).connect()
    with link.outage():
        publisher.publish(*numbered("removed", 5), *numbered("kept", 5))
        set_filters(local, link, "out=kept")
    reader.expect(numbered("kept", 5))


def test_with_one_message_in_flight_none_overtakes_a_rejected_one(launcher):
    remote, local = highwater(launcher, ACLS), highwater(launcher)
    command(remote, "acl allow ANONYMOUS all mqtt:#")
    command(remote, "acl deny ANONYMOUS publish mqtt:up/denied")
    add_bridge(local, remote, "out=up/# max.inflight.messages=1")
    reader, sent = remote.subscriber("up/#"), [Message("up/first"), Message("up/denied"), *numbered("up/later", 5)]
    local.connect().publish(*sent)
    await_blocked(local, "up/denied")
    command(remote, "acl delete ANONYMOUS publish mqtt:up/denied --deny")
    reader.expect(sent)
