"""Rings of bridges that a real mosquitto is part of."""

import re

from harness.mqtt.client import numbered
from harness.mqtt.wire import Message

from .brokers import Mosquitto, highwater
from .test_bridge import connected, settings


def test_a_message_does_not_return_with_its_path_but_a_reply_that_copies_the_path_does(launcher):
    remote = Mosquitto(launcher)
    local = connected(highwater(launcher, settings(remote.address(), "out=t/# in=t/#")))
    near, far = local.subscriber("t/#"), remote.subscriber("t/#")
    sent = numbered("t/request", 1)
    local.connect().publish(*sent)
    path = far.next().path
    assert re.fullmatch(r":[\w-]+,#[0-9a-f]{8}", path)

    copied = {"user": [("highwater.path", path)]}
    remote.connect().publish(Message("t/request", b"0", properties=copied), Message("t/reply", b"0", properties=copied))

    near.expect([*sent, Message("t/reply", b"0")])
