"""MQTT clients log in over TLS with a password, a certificate or SCRAM, also through a WebSocket."""

import queue
import ssl
import subprocess

import paho.mqtt.client as mqtt

from harness.checks import equal
from harness.mqtt import wire
from harness.mqtt.client import LIMIT_S
from harness.mqtt.raw import Closed, Raw
from harness.mqtt.wire import Message

from ..external import program
from . import scram
from .world import case

BAD_LOGIN, NOT_AUTHORIZED, BAD_METHOD = 0x86, 0x87, 0x8C
CONTINUE, REAUTHENTICATE = 0x18, 0x19
ALICE = ("alice", scram.password_of("alice"))


def opened(world, version=5, listener="MQTT_TLS"):
    """A raw client that has completed the TLS handshake and has not sent CONNECT."""
    client = Raw(world.address(listener), version)
    client.socket = ssl.create_default_context(cafile=world.ca).wrap_socket(client.socket, server_hostname="127.0.0.1")
    world.clients.append(client)
    return client


def paho(world, listener, version, login=None, certificate=None):
    """Returns the reason code of the CONNACK. After a success, checks that only alice's topics work."""
    events = queue.Queue()
    client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, f"paho-{world.turn}", protocol=version,
                         transport="websockets" if listener == "MQTT_WSS" else "tcp", reconnect_on_failure=False)
    client.on_connect = lambda _c, _u, _flags, code, _p: events.put(code.value)
    client.on_subscribe = lambda _c, _u, _id, codes, _p: events.put([code.is_failure for code in codes])
    client.on_message = lambda _c, _u, message: events.put(message.payload)
    client.tls_set(world.ca, certificate)
    if login:
        client.username_pw_set(*login)
    host, port = world.address(listener).split(":")
    client.connect(host, int(port))
    client.loop_start()
    code = events.get(timeout=LIMIT_S)
    if code == 0:
        topic, payload = f"users/alice/{world.turn}", bytes(range(256)) * 400
        client.subscribe([(topic, 1), ("users/bob/#", 1)])
        equal(events.get(timeout=LIMIT_S), [False, True], f"rejected filters on {listener}")
        client.publish(topic, payload, 1)
        equal(events.get(timeout=LIMIT_S), payload, f"the message on {listener}")
    client.disconnect()
    client.loop_stop()
    return code


@case("paho-mqtt")
def a_password_or_a_certificate_identifies_the_user(world):
    world.acls.allow("*", "ALL", "mqtt:users/%u/#")
    for version in (mqtt.MQTTv311, mqtt.MQTTv5):
        for listener in ("MQTT_TLS", "MQTT_WSS"):
            # paho translates the return codes of MQTT 3.1.1 to reason codes.
            equal([paho(world, listener, version, login) for login in (ALICE, ("alice", "wrong"), ("absent", "x"), None)],
                  [0, BAD_LOGIN, BAD_LOGIN, NOT_AUTHORIZED], f"CONNACKs on {listener} in version {version}")
        # A listener without SASL ignores the user name.
        equal(paho(world, "MQTT_MUTUAL", version, ("bob", "x"), world.authority.issue("alice")), 0, "CONNACK")


def mosquitto(world, tool, listener, *arguments):
    host, port = world.address(listener).split(":")
    return [f"mosquitto_{tool}", "-h", host, "-p", port, "--cafile", world.ca, *arguments]


@case("mosquitto")
def a_password_or_a_certificate_identifies_the_user_of_pub_and_sub(world):
    world.acls.allow("*", "ALL", "mqtt:users/%u/#")
    good, bad = (("--cert", file, "--key", file) for file in (world.authority.issue("alice"), world.untrusted.issue("alice")))
    password = ("-u", ALICE[0], "-P", ALICE[1])
    for version in ("mqttv31", "mqttv311", "mqttv5"):
        for number, (listener, login) in enumerate((("MQTT_TLS", password), ("MQTT_MUTUAL", good))):
            options = (*login, "-V", version, "-q", "2", "-t", f"users/alice/{version}/{number}")
            program(mosquitto(world, "pub", listener, *options, "-r", "-m", version))
            equal(program(mosquitto(world, "sub", listener, *options, "-C", "1")), f"{version}\n", "the message")
    for listener, login, text in (("MQTT_TLS", ("-u", "alice", "-P", "wrong"), "bad user name or password"),
                                  ("MQTT_TLS", (), "not authorised"), ("MQTT_MUTUAL", bad, "error"),
                                  ("MQTT_MUTUAL", password, "error")):
        got = subprocess.run(mosquitto(world, "pub", listener, *login, "-q", "1", "-t", "users/alice/x", "-m", "x"),
                             capture_output=True, text=True, timeout=LIMIT_S, check=False)
        assert got.returncode != 0 and text in got.stderr.lower(), f"{listener} with {login}: {got}"


def authenticate(client, exchange, first_packet):
    """Runs a SCRAM exchange that starts with `first_packet(properties)`; returns the last response."""
    method = {"authentication_method": exchange.mechanism}
    client.send(first_packet(method | {"authentication_data": exchange.first}))
    challenge = client.response("AUTH")
    equal((challenge.reasons, challenge.properties["authentication_method"]), ([CONTINUE], exchange.mechanism), "AUTH")
    client.send(wire.auth(CONTINUE, **method, authentication_data=exchange.final(challenge.properties["authentication_data"])))
    outcome = client.response()
    if outcome.reasons == [0]:
        exchange.verify(outcome.properties["authentication_data"])
    return outcome.name, outcome.reasons[0]


@case("raw")
def enhanced_authentication_logs_in_and_authenticates_again(world):
    world.acls.allow("*", "ALL", "mqtt:users/%u/#")

    def connect(*login):
        client = opened(world)
        return client, authenticate(client, scram.Exchange(*login), lambda values: wire.connect(f"c{world.turn}", **values))

    def again(client, *login):
        try:
            return authenticate(client, scram.Exchange(*login), lambda values: wire.auth(REAUTHENTICATE, **values))
        except Closed as closed:
            return "DISCONNECT", closed.reason

    for mechanism in scram.HASHES:
        client, outcome = connect(mechanism, "alice")
        equal(outcome, ("CONNACK", 0), mechanism)
        equal(client.subscribe("users/alice/#", "users/bob/#"), [1, NOT_AUTHORIZED], "SUBACK")
        equal(again(client, mechanism, "alice"), ("AUTH", 0), "re-authentication")
        client.publish(Message("users/alice/a", b"after"))
        equal(client.next(), Message("users/alice/a", b"after"), "the message")
        for login in (("alice", "wrong"), ("bob",)):
            name, reason = again(connect(mechanism, "alice")[0], mechanism, *login)
            assert name == "DISCONNECT" and reason in (BAD_LOGIN, NOT_AUTHORIZED), f"as {login}: {name} {reason}"
        for login in (("alice", "wrong"), ("absent",)):
            equal(connect(mechanism, *login)[1], ("CONNACK", BAD_LOGIN), f"{mechanism} as {login}")
    equal(opened(world).connect("other", authentication_method="GSSAPI"), BAD_METHOD, "an unknown method")
