"""What the cases do with any MQTT client, in terms of `publish`, `subscribe` and `next`."""

import os

from ..checks import same
from .wire import Message

# The longest wait for one event.
LIMIT_S = 40
# Wildcards at the first level do not match these topics, so a marker reaches only its own client.
MARKER = "$marker/"


class Client:
    """Base of the clients; a subclass sets `client_id`."""

    def take(self, count):
        """The next `count` messages."""
        messages = []
        try:
            while len(messages) < count:
                messages.append(self.next())
        except TimeoutError:
            raise AssertionError(f"got {len(messages)} of {count} messages, the last: {messages[-1:]}") from None
        return messages

    def drain(self):
        """Every message up to a marker that the client publishes now.

        With one partition, these are all live messages that were acknowledged before the call, so
        a case can show that a message was not delivered without waiting for a timeout.
        """
        # Unique, because a stored session may get an earlier marker again.
        marker = Message(MARKER + self.client_id, os.urandom(8), qos=2)
        self.subscribe(marker.topic, qos=2)
        self.publish(marker)
        messages = []
        while (message := self.next()).payload != marker.payload:
            if message.topic != marker.topic:
                messages.append(message)
        return messages

    def expect(self, messages, ordered=True):
        """Checks that exactly these messages arrive."""
        got = self.take(len(messages)) + self.drain()
        if not ordered:
            got, messages = sorted(got, key=repr), sorted(messages, key=repr)
        same(got, messages, f"messages of {self.client_id}")


def without_repeats(messages):
    """The first copy of each message, for deliveries that are at least once."""
    return list({(one.topic, one.payload): one for one in messages}.values())


def numbered(topic, count, qos=1, size=0):
    """Messages whose payloads count from 0, padded to `size` bytes."""
    return [Message(topic, (b"%d" % number).ljust(size, b"."), qos) for number in range(count)]
