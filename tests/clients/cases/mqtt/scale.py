"""Many retained messages and many clients. Each case has a small size, and a large one for `--slow`."""

from functools import partial
from pathlib import Path

from harness.checks import equal, same
from harness.mqtt.wire import Message

from .hostile import MIB, anonymous_rss, unharmed
from .interruptions import KILL
from .kafka import RETAINED
from .world import case


def sizes(small, large, **options):
    """Registers a function of a `World` and a count. The count replaces the `n` in its name."""

    def register(function):
        for count, nodes in ((small, (1,)), (large, (1, 3))):
            name = f"_{function.__name__}_".replace("_n_", f"_{count}_").strip("_")
            case("scale", nodes, name=name, slow=count == large, **options)(partial(function, count=count))

    return register


def publish_each(world, count, message):
    """Publishes `message(number)` for each number below `count`."""
    publisher = world.connect()
    for start in range(0, count, 5000):
        publisher.publish(*map(message, range(start, min(start + 5000, count))))


# A compaction during the read would add the offset map of each broker to the memory that is measured.
@sizes(5000, 1_000_000, settings=("log.cleaner.enable=false",))
def n_retained_messages_pass_through_a_receive_maximum_of_1(world, count):
    def message(number):
        return Message(f"state/{number % 1000}/{number}", (b"%d" % number).ljust(100), retain=True)

    publish_each(world, count, message)
    # The names are indexed once the last one can be read.
    world.subscriber(message(count - 1).topic).expect([message(count - 1)])
    pid, seen = world.brokers[0].pid, bytearray(count)
    samples = [anonymous_rss(pid)]
    reader = world.session("reader", "#", receive_maximum=1)
    for index in range(count):
        got = reader.next()
        equal(got, message(number := int(got.payload)), "a retained message")
        seen[number] = 1
        if index % 500 == 0:
            samples.append(anonymous_rss(pid))
    equal((sum(seen), reader.drain()), (count, []), "distinct messages, and further ones")
    before, peak = samples[0] // MIB, max(samples) // MIB
    if count > 5000:
        status = Path(f"/proc/{pid}/status").read_text().split()
        print(f"     anonymous RSS: {before} MiB before the read, at most {peak} MiB during it; "
              f"peak RSS with mapped files: {int(status[status.index('VmHWM:') + 1]) // 1024} MiB")
    assert peak - before <= 32, f"anonymous RSS grew from {before} to {peak} MiB"


@sizes(10_000, 1_000_000, faults=True)
def a_retained_message_that_is_overwritten_n_times_is_kept_once(world, count):
    """nats-server#3745, nats-server#3570."""

    def message(number):
        return Message("state", b"%d" % number, retain=True)

    publish_each(world, count, message)
    KILL(world)
    world.subscriber("#").expect([message(count - 1)])
    # Most are replaced before they are copied; compaction removes the others.
    assert (copied := world.kafka().watermarks(RETAINED)[1]) <= count // 10, f"{copied} records in {RETAINED}"


@sizes(200, 10_000)
def a_slow_reader_of_10_mb_payloads_does_not_hold_back_n_others(world, count):
    """Their latency is measured by the benchmark `mqtt_stalled`."""
    fast, slow = [world.subscriber("t/small") for _ in range(count)], world.session("slow", "t/+")
    publisher, sent = world.connect(), []
    with unharmed(world, 96):
        for number in range(4):
            sent += [Message("t/large", bytes([number]) * 10_000_000), Message("t/small", b"%d" % number)]
            publisher.publish(*sent[-2:])
            slow.buffer += slow.socket.recv(1000)
            for reader in fast:
                same(reader.take(1), sent[-1:], "messages of a fast reader")
        assert slow.drain() == sent, "the slow reader got other messages"
