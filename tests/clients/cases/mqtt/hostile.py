"""Clients that misbehave: the broker's memory stays bounded and a well-behaved client gets everything."""

import contextlib
import itertools
import random
import select
import socket
import threading
from pathlib import Path

from harness.checks import equal, eventually, in_threads, same
from harness.mqtt import wire
from harness.mqtt.client import numbered
from harness.mqtt.raw import Closed, Raw
from harness.mqtt.wire import Message

from .world import case

claim = case("hostile")
MIB = 1 << 20
PACKET_BYTES_MAX = 16 * MIB


def anonymous_rss(pid):
    """In bytes. Mapped segments are left out: the kernel reclaims them."""
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) * 1024 for line in lines if line.startswith("RssAnon:"))


@contextlib.contextmanager
def unharmed(world, mib):
    """Checks over a block that anonymous RSS grows by at most `mib` a node, and that a publisher and a
    subscriber keep exchanging messages."""
    reader, publisher, pid = world.subscriber("good"), world.connect(), world.brokers[0].pid
    samples, done, errors = [anonymous_rss(pid)], threading.Event(), []

    def sample():
        while not done.wait(0.01):
            samples.append(anonymous_rss(pid))

    def exchange():
        for number in itertools.count():
            is_last = done.wait(0.02)
            sent = [Message("good", (b"%d" % number).ljust(size), 1) for size in (10, 50_000)]
            publisher.publish(*sent)
            same(reader.take(2), sent, "messages of the well-behaved client")
            if is_last:
                return

    def watch():
        try:
            in_threads([sample, exchange], 140)
        except Exception as error:
            errors.append(error)

    watcher = threading.Thread(target=watch, daemon=True)
    watcher.start()
    try:
        yield
    finally:
        done.set()
    watcher.join()
    assert not errors, f"the well-behaved client failed: {errors[0]!r}"
    grown = (max(samples) - samples[0]) // MIB
    assert grown <= mib * world.count, f"anonymous RSS grew by {grown} MiB, at most {mib * world.count} allowed"


def push(clients, data):
    """Sends `data` on each connection until the broker has read it, closes, or reads nothing for 1 s."""
    left = {client.socket: memoryview(data) for client in clients}
    poll = select.poll()
    for one in left:
        one.setblocking(False)
        poll.register(one, select.POLLOUT)
    sockets = {one.fileno(): one for one in left}
    while left and (ready := poll.poll(1000)):
        for one in (sockets[descriptor] for descriptor, _ in ready):
            try:
                left[one] = left[one][one.send(left[one][:MIB]):]
            except ConnectionError:
                left[one] = b""
            if not left[one]:
                poll.unregister(one)
                del left[one]


# On a busy machine the segments would be packed during the test, and their readers fill the block cache of 64 MiB.
@case("hostile", settings=("log.segment.compression.delay.ms=3600000",))
def stalled_and_slow_readers_cost_no_memory_and_lose_nothing(world):
    sent = numbered("bulk", 8000, size=16_000)
    with unharmed(world, 64):
        stalled = [world.subscriber("bulk", qos=number % 2) for number in range(30)]
        fast, slow, publisher = world.subscriber("bulk"), world.subscriber("bulk"), world.connect()
        got = []
        for start in range(0, len(sent), 200):
            publisher.publish(*sent[start:start + 200])
            same(fast.take(200), sent[start:start + 200], "messages of the fast reader")
            got += slow.take(10)
        same(got + slow.drain(), sent, "messages of the slow reader")
        same([one.payload for one in stalled[0].drain()], [one.payload for one in sent], "messages at QoS 0")


@claim
def a_client_that_never_reads_its_responses_is_not_buffered_for(world):
    with unharmed(world, 32):
        push([world.connect(version=4)], wire.PINGREQ * (32 * MIB))
        push([world.connect(version=4)], wire.ack("PUBREL", 1) * (16 * MIB))


@claim
def a_flood_at_qos_0_is_slowed_down_not_buffered(world):
    with unharmed(world, 96):
        clients, burst = [world.connect() for _ in range(4)], wire.publish(Message("flood", bytes(4000), 0)) * 12_000
        in_threads([lambda client=client: (client.send(burst), client.ping()) for client in clients], 100)
    assert world.kafka().watermarks("mqtt.messages")[1] >= 48_000, "QoS 0 messages were dropped"


@claim
def half_packets_that_claim_256_mb_are_rejected_at_their_header(world):
    claimed = wire.varint(268_435_455) + bytes(1000)
    with unharmed(world, 16):
        connected, unconnected = [world.connect() for _ in range(100)], [world.socket() for _ in range(100)]
        for clients, first_byte in ((connected, b"\x30"), (unconnected, b"\x10")):
            for client in clients:
                client.send(first_byte + claimed)
        equal({client.closed_with() for client in connected}, {0x95}, "DISCONNECT")
        for client in unconnected:
            client.closed_with()


@claim
def half_packets_of_a_legal_size_reserve_no_memory(world):
    claimed = wire.varint(PACKET_BYTES_MAX - 5) + wire.string("half") + bytes(1000)
    with unharmed(world, 32):
        for _ in range(150):
            world.connect().send(b"\x30" + claimed)
            world.socket().send(b"\x10" + claimed)
        reader, large = world.subscriber("large"), Message("large", bytes(2 * MIB))
        world.connect().publish(large)
        reader.expect([large])


@case("hostile", nodes=(1,), settings=(f"queued.max.request.bytes={128 * MIB}",))
def nearly_whole_packets_are_bounded_in_total(world):
    with unharmed(world, 320):
        clients = [world.connect() for _ in range(48)]
        push(clients, wire.publish(Message("half", bytes(PACKET_BYTES_MAX - 100), 0))[:-1])
        for client in clients:
            client.drop()
        reader, large = world.subscriber("half"), Message("half", bytes(8 * MIB))
        world.connect().publish(large)
        reader.expect([large])


@claim
def the_largest_payloads_are_not_copied_for_each_stalled_reader(world):
    payload = random.Random(1).randbytes(PACKET_BYTES_MAX - 16)
    sent = [Message("large", bytes([number]) + payload) for number in range(4)]
    equal(len(wire.publish(sent[0], 1)), PACKET_BYTES_MAX, "length of the packet")
    with unharmed(world, 256):
        stalled = [world.subscriber("large") for _ in range(30 * world.count)]
        fast, publisher = world.subscriber("large"), world.connect()
        for one in sent:
            publisher.publish(one)
            assert fast.next() == one, "the fast reader got another message"
        assert stalled[0].drain() == sent, "the stalled reader got other messages"
    got = [one.value for one in world.kafka().records() if one.key == b"large"]
    assert got == [one.payload for one in sent], "the Kafka consumer got other values"


@claim
def a_reconnect_storm_leaks_neither_memory_nor_descriptors(world):
    addresses, descriptors = [world.address() for _ in range(3)], f"/proc/{world.brokers[0].pid}/fd"
    will = Message("storm/will", bytes(20_000))

    def storm(seed):
        choose = random.Random(seed)
        for number in range(400):
            client = Raw(choose.choice(addresses))
            client_id = choose.choice([f"shared-{number % 4}", f"own-{seed}-{number}"])
            stream = wire.connect(client_id, will=will) + wire.subscribe([f"{client_id}/{'x' * 900}/#"], 1, 1)
            # A takeover may close the connection at any point.
            with contextlib.suppress(Closed, ConnectionError):
                if number % 4 == 0:
                    client.send(stream[:choose.randrange(len(stream))])
                else:
                    client.send(stream)
                    if number % 4 > 1 and client.response("CONNACK").reasons == [0]:
                        client.response("SUBACK")
            client.drop()

    def socket_count():
        """Files do not count: the wills fill several segments of __mqtt_sessions."""
        return sum(path.is_socket() for path in Path(descriptors).iterdir())

    with unharmed(world, 32):
        before = socket_count()
        in_threads([lambda seed=seed: storm(seed) for seed in range(8)], 120)
        # Connections between nodes may have been opened meanwhile.
        eventually(lambda: socket_count() <= before + 10 * world.count, "the descriptors are closed")


@claim
def random_changes_to_valid_packets_do_not_harm_other_clients(world):
    choose = random.Random(1)
    message = Message("fuzz/t", b"payload", 2, True, {"user": [("a", "b")], "expiry": 5, "topic_alias": 1})
    stream = (wire.connect("fuzz", will=Message("fuzz/w"), receive_maximum=2) + wire.subscribe(["fuzz/+"], 2, 1)
              + wire.publish(message, 2) + wire.ack("PUBREL", 2) + wire.unsubscribe("fuzz/+", 3))
    with unharmed(world, 16):
        for _ in range(500):
            changed, client = bytearray(stream), Raw(world.address())
            changed[choose.randrange(len(changed))] = choose.randrange(256)
            client.send(changed)
            with contextlib.suppress(OSError):
                client.socket.shutdown(socket.SHUT_WR)
            with contextlib.suppress(Closed):
                while True:
                    client.read_bytes()
            client.drop()


@claim
def retained_messages_are_streamed_to_stalled_readers(world):
    sent = [Message(f"state/{number}", bytes(16_000), retain=True) for number in range(3000)]
    publisher = world.connect()
    for start in range(0, len(sent), 100):
        publisher.publish(*sent[start:start + 100])
    with unharmed(world, 64):
        stalled = [world.subscriber("state/#", qos=number % 2) for number in range(12 * world.count)]
        same(sorted(stalled[1].take(len(sent)), key=lambda one: int(one.topic[6:])), sent, "retained messages")


def with_full_window(world):
    """A client that acknowledges nothing, so that its retained messages and its queue wait for ever."""
    client = world.subscriber("window", node=1, receive_maximum=1)
    client.acknowledges = False
    world.connect().publish(Message("window", b"", 1))
    client.next()
    return client


@case("hostile", settings=(f"testing.memory.state.bytes={40 * MIB}",))
def filters_and_wills_cannot_take_unbounded_memory(world):
    with unharmed(world, 700):
        deep = [world.connect(node=1).subscribe(f"{number}" + "/" * 60_000)[0] for number in range(40)]
        assert deep[0] == 1 and deep[-1] == 0x97, f"reason codes for deep filters: {deep}"
        for _ in range(4):
            world.subscriber("small/+/#", node=1)
        repeating = with_full_window(world)
        assert any(repeating.subscribe(*["f" * 65_000] * 100)[-1] == 0x97 for _ in range(5)), "repeats are free"
        will = Message("will", b"", 0, properties={"user": [("k", "v" * 60_000)] * 5})
        equal(world.socket().connect("large-will", will=will), 0x97, "CONNACK for a large will")


@claim
def unsubscribing_does_not_visit_the_pending_retained_reads(world):
    client = with_full_window(world)
    # The broker does not yield within a packet, and one with all filters could outlast its lease on a busy machine.
    for first in range(0, 60_000, 1000):
        equal(set(client.subscribe(*map(str, range(first, first + 1000)))), {1}, "reason codes of SUBACK")
    with unharmed(world, 64):
        # Visiting them would take ten minutes.
        for _ in range(40):
            client.send(wire.unsubscribe("other", 1) * 1000)
            for _ in range(1000):
                client.response("UNSUBACK")


@claim
def clients_that_ping_but_take_no_message_do_not_block_new_subscribers(world):
    publisher, config = world.connect(), Message("config", b"v", 1, True)
    publisher.publish(config)
    idle = [with_full_window(world) for _ in range(16)]
    done = threading.Event()

    def ping():
        while not done.wait(0.02):
            for client in idle:
                client.send(wire.PINGREQ)

    for number, client in enumerate(idle):
        client.subscribe(f"large/{number}")
        client.acknowledges = False
    threading.Thread(target=ping, daemon=True).start()
    try:
        for number in range(len(idle)):
            publisher.publish(Message(f"large/{number}", bytes(12 * MIB), 1))
        for _ in range(4):
            same(world.subscriber("config", node=1).take(1), [config], "retained messages")
    finally:
        done.set()


@claim
def a_takeover_first_handles_the_publishes_and_the_disconnect_that_have_arrived(world):
    watcher, sent = world.subscriber("data", "will"), numbered("data", 60, qos=0, size=1000)
    for _ in range(20):
        device = world.connect("device", will=Message("will", b"offline", 1))
        device.send(b"".join(map(wire.publish, sent)) + wire.DISCONNECT)
    watcher.expect(sent * 20)
