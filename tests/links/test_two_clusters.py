"""Links between two Highwater clusters: what a mirror refuses, and what a push link creates and leaves out."""

import json

from harness.checks import equal, eventually
from harness.mqtt.wire import Message
from harness.process import run
from mosquitto.brokers import highwater

WILL = Message("lamp/will")


def command(world, line, **options):
    return run(world.binary, *line.split(), "-b", world.cluster.bootstrap, **options)


def topics(world):
    return command(world, "topic list").split()


def mirror_of_messages(launcher, settings=None):
    """Returns a source, a cluster that mirrors its `mqtt.messages`, and a subscriber of the mirror."""
    source, mirror = highwater(launcher), highwater(launcher, settings)
    source.connect().publish(Message("lamp/state", b"on", retain=True))
    command(mirror, f"link add l --from {source.cluster.bootstrap} --topics mqtt.messages --yes")
    eventually(lambda: "mqtt.messages" in topics(mirror), "the mirrored topic")
    # A message from before the link reaches only the subscriptions that begin after it was copied.
    command(mirror, "consume mqtt.messages --offset start -n 1")
    reader = mirror.subscriber("lamp/#")
    equal([message.topic for message in reader.take(1)], ["lamp/state"], "the copied message")
    return source, mirror, reader


def test_a_mirror_drops_a_qos_0_publish_and_rejects_a_will(launcher):
    source, mirror, reader = mirror_of_messages(launcher)
    device = mirror.connect()
    device.publish(Message("lamp/local", qos=0))
    device.ping()
    assert mirror.socket().connect("with-will", will=WILL) != 0, "a CONNECT with a will was accepted"
    source.connect().publish(Message("lamp/later"))
    equal(reader.take(1), [Message("lamp/later")], "the next message")


def test_a_mirror_that_drops_denied_publishes_accepts_a_will_and_drops_it(launcher):
    source, mirror, reader = mirror_of_messages(launcher, {"mqtt.drop.denied.publishes": "true"})
    mirror.connect("device", will=WILL)
    # A takeover completes only after the will of the old connection has been handled.
    mirror.connect("device")
    source.connect().publish(Message("lamp/later"))
    equal(reader.take(1), [Message("lamp/later")], "the next message")


def test_a_topic_that_a_push_link_creates_is_compacted_like_the_local_one(launcher):
    site, hub = highwater(launcher), highwater(launcher)
    configs = {"cleanup.policy": "compact", "min.compaction.lag.ms": "864000000"}
    command(site, "topic create table " + " ".join(f"-c {key}={value}" for key, value in configs.items()))
    command(site, "produce table --key k", input="v\n")
    command(site, f"link add up --to {hub.cluster.bootstrap} --topics table")
    eventually(lambda: "table" in topics(hub), "the pushed topic")
    [table] = json.loads(command(hub, "topic describe table -o json"))
    equal({config["name"]: config["value"] for config in table["configs"] if config["name"] in configs}, configs, "the settings")


def test_a_mirrored_topic_is_not_pushed(launcher):
    source, middle, hub = (highwater(launcher) for _ in range(3))
    command(source, "produce t-mirrored", input="a\n")
    command(middle, f"link add down --from {source.cluster.bootstrap} --topics t-mirrored")
    eventually(lambda: "t-mirrored" in topics(middle), "the mirrored topic")
    equal(command(middle, "consume t-mirrored --offset start -n 1"), "a\n", "the mirrored record")
    command(middle, f"link add up --to {hub.cluster.bootstrap} --topics t-*")
    command(middle, "produce t-own", input="b\n")
    eventually(lambda: "t-own" in topics(hub), "the pushed topic")
    status = json.loads(command(middle, "link status up -o json"))
    equal([partition["topic"] for partition in status["partitions"]], ["t-own"], "the topics of the link")
    assert "t-mirrored" not in topics(hub)


def test_a_cluster_cannot_push_to_itself(launcher):
    site = highwater(launcher)
    assert "form a loop" in command(site, f"link add up --to {site.cluster.bootstrap} --topics t", code=1)
