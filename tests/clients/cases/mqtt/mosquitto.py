"""mosquitto_pub, mosquitto_sub, mosquitto_rr, and a mosquitto broker that bridges to this one."""

import contextlib
import select
import shutil
import subprocess
from functools import partial

from harness.checks import equal, eventually, in_threads
from harness.mqtt.raw import Raw
from harness.mqtt.wire import Message
from harness.ports import reserve_port

from ..external import program
from ..model import Record
from .world import STORES_UNMAPPABLE, case

claim = case("mosquitto")
VERSIONS = ("mqttv31", "mqttv311", "mqttv5")
MOSQUITTO = shutil.which("mosquitto") or "/usr/sbin/mosquitto"


def command(world, tool, *arguments, version="mqttv5"):
    host, port = world.address().rsplit(":", 1)
    return [f"mosquitto_{tool}", "-h", host, "-p", port, "-V", version, *arguments]


@contextlib.contextmanager
def running(arguments, **options):
    with subprocess.Popen(arguments, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, **options) as process:
        try:
            yield process
        finally:
            process.kill()


@contextlib.contextmanager
def subscribed(world, *arguments, **more):
    """Runs mosquitto_sub. A retained message, its first line, shows that it has subscribed."""
    world.connect().publish(Message("ready", b"ready", retain=True))
    with running(command(world, "sub", *arguments, "-t", "ready", **more)) as process:
        assert process.stdout.readline(), "mosquitto_sub did not subscribe"
        yield process


@claim
def pub_reaches_sub_and_kafka_in_every_version_and_qos(world):
    lines = [b"line-%d" % number for number in range(50)]
    for version in VERSIONS:
        with subscribed(world, "-t", "lines/+", "-q", "2", "-F", "%t %q %p", version=version) as sub:
            for qos in "012":
                program(command(world, "pub", "-t", f"lines/{qos}", "-q", qos, "-l", version=version),
                        stdin=b"\n".join(lines) + b"\n")
                equal([sub.stdout.readline().decode() for _ in lines],
                      [f"lines/{qos} {qos} {line.decode()}\n" for line in lines], f"output for {version}")
    equal([one.value for one in world.kafka().records() if one.key != b"ready"], lines * 9, "values")


@case("mosquitto", nodes=(3,), settings=("mqtt.shared.by.name.groups=*",))
def subs_of_a_group_by_name_get_whole_topics_in_order(world):
    options = ("-t", "$share/g/dev/+", "-q", "1", "-v")
    with subscribed(world, "-i", "a", *options) as first, subscribed(world, "-i", "b", *options) as second:
        equal(first.stdout.readline(), b"ready ready\n", "the message for the second subscriber")
        world.connect().publish(*[Message(f"dev/{name}", b"%d" % number) for number in range(10) for name in range(21)])
        output = {sub.stdout: b"" for sub in (first, second)}
        while sum(one.count(b"\n") for one in output.values()) < 210:
            readable = select.select(list(output), [], [], 30)[0]
            assert readable, f"messages are missing: {output}"
            output[readable[0]] += readable[0].read1()
    for text in output.values():
        lines = [line.split() for line in text.splitlines()]
        orders = {b"".join(number for topic, number in lines if topic == name) for name, _ in lines}
        equal(orders, {b"0123456789"}, "payloads of each topic")


@claim
def pub_sets_properties_that_sub_and_kafka_read(world):
    properties = (("user-property", "k", "1"), ("user-property", "k", "2"), ("content-type", "text/plain"),
                  ("response-topic", "reply"), ("correlation-data", "id-7"), ("payload-format-indicator", "1"))
    flags = [word for one in properties for word in ("-D", "publish", *one)]
    with subscribed(world, "-t", "p", "-D", "subscribe", "subscription-identifier", "9",
                    "-F", "%p|%P|%C|%R|%D|%F|%S") as sub:
        program(command(world, "pub", "-i", "device", "-t", "p", "-q", "1", "-m", "text", *flags))
        equal(sub.stdout.readline(), b"text|k:1 k:2|text/plain|reply|id-7|1|9\n", "output")
    equal(world.kafka().records()[-1].headers,
          [("k", b"1"), ("k", b"2"), ("mqtt.qos", b"1"), ("mqtt.client-id", b"device"),
           ("mqtt.content-type", b"text/plain"), ("mqtt.response-topic", b"reply"),
           ("mqtt.correlation-data", b"id-7"), ("mqtt.payload-format", b"1")], "headers")


@claim
def sub_prints_a_binary_kafka_record(world):
    with subscribed(world, "-t", "from/#", "-F", "%t %P %x|%l") as sub:
        world.kafka().send(Record(bytes(range(256)), b"from/kafka", [("trace", b"7")]))
        equal(sub.stdout.readline().decode(), f"from/kafka trace:7 {bytes(range(256)).hex()}|256\n", "output")


@case("mosquitto", nodes=(1,), settings=STORES_UNMAPPABLE)
def no_kafka_record_disconnects_a_stored_shared_or_new_sub(world):
    texts = [b"a\nb", (0x01020304).to_bytes(4, "big"), *(one.encode() for one in "\t\x7f\x85\ufdd0\uffff\U0001fffe")]
    retain = [("mqtt.retain", b"1")]
    skipped = [Record(b"skipped", key, retain) for key in (*texts, b"a/+", b"#", b"/" * 201, b"k" * 65_536)]
    headers = [header for text in texts for header in
               (("name", text), (text.decode(), b"value"), ("mqtt.content-type", text), ("mqtt.response-topic", text))]
    stripped = [Record(b"x", b"h/%02d" % number, [header, ("kept", b"1"), *retain])
                for number, header in enumerate(headers)]
    want = [f"{one.key.decode()} x" for one in stripped] + ["next x"]
    stored = [command(world, "sub", "-i", f"{version}-{number}", "-c", "-q", "1", "-t", topic, version=version)
              for version in VERSIONS[1:] for number, topic in enumerate(("#", f"$share/{version}/#"))]
    for sub in stored:
        program([*sub, "-E"])
    world.kafka().send(*skipped, *stripped, Record(b"x", b"next", [("kept", b"1"), *retain]))
    for sub in (*stored, command(world, "sub", "-t", "#")):
        lines = program([*sub, "-C", str(len(want)), "-W", "30", "-F", "%t %p%P%C%R"]).splitlines()
        equal(lines, [one + "kept:1" * ("mqttv5" in sub) for one in want], f"output of {sub}")


@case("mosquitto", nodes=(1,))
def sub_gets_the_largest_keys_and_headers_and_what_follows_an_oversized_record(world):
    with subscribed(world, "-t", "k/#", "-D", "connect", "maximum-packet-size", "200000", "-F", "%p") as sub:
        world.kafka().send(Record(b"long", b"k/".ljust(65_535, b"k"), [("", b""), ("n", b"v" * 65_535)]),
                           Record(b"many", b"k", [("n", b"")] * 90_000), Record(bytes(200_000), b"k"),
                           Record(b"next", b"k"))
        for line in (b"long\n", b"many\n", b"next\n"):
            equal(sub.stdout.readline(), line, "output")


@claim
def pub_sets_and_clears_retained_messages(world):
    for topic, *payload in (("r/a", "-m", "1"), ("r/b", "-m", "2"), ("r/a", "-n")):
        program(command(world, "pub", "-r", "-q", "1", "-t", topic, *payload))
    equal(program(command(world, "sub", "-t", "r/#", "-C", "1", "-F", "%t %r %p")), "r/b 1 2\n", "output")
    world.subscriber("r/#").expect([Message("r/b", b"2", retain=True)])


@claim
def a_killed_sub_leaves_its_will(world):
    reader = world.subscriber("w")
    with subscribed(world, "--will-topic", "w", "--will-payload", "gone", "--will-qos", "1"):
        reader.expect([])
    reader.expect([Message("w", b"gone")])


@claim
def rr_gets_its_response_from_a_kafka_service(world):
    reader, kafka = world.subscriber("service"), world.kafka()

    def request():
        output = program(command(world, "rr", "-t", "service", "-e", "reply/1", "-m", "ping", "-F", "%p %D",
                                 "-D", "publish", "correlation-data", "id-7"))
        equal(output, "pong id-7\n", "output")

    def respond():
        reader.next()
        headers = dict(kafka.records()[0].headers)
        kafka.send(Record(b"pong", headers["mqtt.response-topic"],
                          [("mqtt.correlation-data", headers["mqtt.correlation-data"])]))

    in_threads([request, respond])


@contextlib.contextmanager
def edge_broker(world, address, *settings):
    """Runs a mosquitto that bridges `b/#` in both directions. Yields a subscriber of it, once the bridge works."""
    port, config = reserve_port(), world.directory / "mosquitto.conf"
    config.write_text("\n".join([f"listener {port} 127.0.0.1", "allow_anonymous true", "connection highwater",
                                 f"address {address}", "remote_clientid edge", "topic b/# both 2", *settings, ""]))
    world.connect().publish(Message("b/ready", b"x", retain=True))
    with running([MOSQUITTO, "-c", config]):
        def listening():
            with contextlib.suppress(ConnectionError):
                return Raw(f"127.0.0.1:{port}")

        edge = eventually(listening, "mosquitto listens")
        edge.connect("local")
        # With retain-as-published.
        edge.subscribe("b/#", qos=2 | 8)
        equal(edge.take(1), [Message("b/ready", b"x", retain=True)], "the retained message")
        yield edge


def bridge(world, version):
    """A bridge in both directions. It would forward each message back and forth without no-local."""
    central = world.subscriber("b/up")
    with edge_broker(world, world.address(), f"bridge_protocol_version {version}") as edge:
        up = [Message("b/up", b"%d" % number, 1) for number in range(20)]
        edge.publish(*up)
        equal(central.take(20), up, "messages from the bridge")
        down = Message("b/down", b"x", 2, True)
        deepest = Message("b" + "/" * 200, b"x")
        world.kafka().send(*(Record(b"x", key) for key in (b"b/\n", b"b" + b"/" * 201, deepest.topic.encode())))
        central.publish(down)
        equal(edge.take(22), [*up, deepest, down], "messages at the edge")
        central.expect([])
    equal([one.value for one in world.kafka().records() if one.key == b"b/up"], [one.payload for one in up], "values")


for one in ("mqttv31", "mqttv311", "mqttv50"):
    case("mosquitto", name=f"an_{one}_bridge_forwards_both_ways_without_a_loop", settings=STORES_UNMAPPABLE)(partial(bridge, version=one))
