"""The clients of the fleet rows, which use MQTT 3.1.1. Bulk traffic is encoded once, and sent in blocks."""

import collections
import contextlib
import random
import selectors
import time

from brokers import Failed
from harness.checks import equal
from harness.mqtt import wire
from harness.mqtt.raw import Closed, Raw
from harness.mqtt.wire import Message

VERSION = 4
# Longer than any row. Not 0, because a broker keeps no timer for a client without a keep alive.
KEEP_ALIVE_SECONDS = 3_600
BLOCK_MESSAGES = 1_000
RETRY_SECONDS = 1
STORM_SECONDS_MAX = 120
# mosquitto's listen backlog is 100, and a connection beyond it waits a second for its SYN to be repeated.
ACCEPT_BURST, ACCEPT_PAUSE_SECONDS = 25, 0.001


class Rejected(Exception):
    """The broker rejected a CONNECT or a SUBSCRIBE."""


class Clients(contextlib.AbstractContextManager):
    """The connections to one broker. All are reset at the end, so that no port stays in TIME_WAIT."""

    def __init__(self, address):
        self.address, self.opened = address, []

    def __exit__(self, *_):
        self.drop()

    def drop(self):
        while self.opened:
            if (client := self.opened.pop()).socket.fileno() >= 0:
                client.drop()

    def socket(self):
        self.opened.append(Raw(self.address, VERSION))
        if len(self.opened) % ACCEPT_BURST == 0:
            time.sleep(ACCEPT_PAUSE_SECONDS)
        return self.opened[-1]

    def connect(self, client_id, *filters, present=False, **options):
        """Connects, checks the session present flag, and subscribes to `filters` at QoS 1."""
        client = self.socket()
        equal(client.connect(client_id, keep_alive=KEEP_ALIVE_SECONDS, **options), 0, f"CONNACK of {client_id}")
        equal(client.connack.session_present, present, f"session present for {client_id}")
        if filters:
            equal(client.subscribe(*filters), [1] * len(filters), f"SUBACK of {client_id}")
        return client

    def storm(self, numbers, script):
        """Opens a connection for each of `numbers`, and then runs `script(client, number)` on all of them at once.

        A script is a generator that yields to wait for a packet. A client that is rejected or disconnected starts
        again after RETRY_SECONDS. Returns the connections and the number of such failed attempts."""
        done, retries, failed_count = [], collections.deque(), 0
        deadline = time.monotonic() + STORM_SECONDS_MAX

        def step(client, number, steps, is_first=False):
            nonlocal failed_count
            try:
                if is_first:
                    selector.register(client.socket, selectors.EVENT_READ, (client, number, steps))
                else:
                    client.pump()
                    while client.buffer:
                        client.pump()
                next(steps)
            except StopIteration:
                selector.unregister(client.socket)
                done.append(client)
            except (Rejected, Closed, ConnectionError):
                selector.unregister(client.socket)
                client.drop()
                failed_count += 1
                retries.append((time.monotonic() + RETRY_SECONDS, number))

        def start(client, number):
            step(client, number, script(client, number), is_first=True)

        with selectors.DefaultSelector() as selector:
            for client, number in [(self.socket(), number) for number in numbers]:
                start(client, number)
            while len(done) < len(numbers):
                if time.monotonic() > deadline:
                    raise Failed(f"{len(done)} of {len(numbers)} clients were served within {STORM_SECONDS_MAX} s, "
                                 f"and {failed_count} attempts failed")
                for key, _ in selector.select(0.05):
                    step(*key.data)
                while retries and retries[0][0] <= time.monotonic():
                    start(self.socket(), retries.popleft()[1])
        return done, failed_count


def request(client, packet, response):
    """A step of a storm's script: sends `packet`, and returns the successful `response`."""
    client.send(packet)
    while not client.responses:
        yield
    got = client.response(response)
    if got.reasons != [1 if response == "SUBACK" else 0]:
        raise Rejected(got)
    return got


def handshake(client, client_id, **options):
    """A step of a storm's script: returns the CONNACK."""
    client.client_id, client.may_resume = client_id, not options["clean"]
    packet = wire.connect(client_id, VERSION, keep_alive=KEEP_ALIVE_SECONDS, **options)
    return (yield from request(client, packet, "CONNACK"))


def expect(client, messages):
    """Checks that `messages` arrive, in any order, and that no others have arrived with them."""
    got = client.take(len(messages)) + list(client.messages)
    equal(*(sorted(each, key=lambda one: one.topic) for each in (got, messages)), f"messages of {client.client_id}")


def json_reading(generator):
    return b'{"temperature":%.2f,"humidity":%.1f}' % (generator.uniform(10, 40), generator.uniform(10, 90))


def random_kilobyte(generator):
    return generator.randbytes(1_000)


class Telemetry:
    """QoS 0 messages to `name_count` topic names in turn. `payload` takes a random number generator."""

    def __init__(self, name_count, payload=json_reading):
        generator = random.Random(0)
        self.blocks = collections.deque(
            b"".join(wire.publish(Message(f"telemetry/{number}", payload(generator), 0), 0, VERSION)
                     for number in range(first, first + BLOCK_MESSAGES))
            for first in range(0, name_count, BLOCK_MESSAGES))

    def send(self, client, count):
        """Sends `count` messages, rounded up to whole blocks, and returns their size once the broker has stored them."""
        size = 0
        for _ in range(0, count, BLOCK_MESSAGES):
            client.send(self.blocks[0])
            size += len(self.blocks[0])
            self.blocks.rotate(-1)
        client.publish(Message("telemetry/end"))
        return size
