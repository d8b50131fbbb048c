"""The login hook, with the service of its guide and with one that is slow or fails."""

import asyncio
import hashlib
import json
import re
import resource
import socket
import sqlite3
import ssl
import sys
import threading
import time
from pathlib import Path

import confluent_kafka as ck
import paho.mqtt.client as mqtt
import pytest

from harness.checks import equal, eventually
from harness.mqtt import wire
from harness.ports import accepts, reserve_port

from .cases.security import logins, scram
from .cases.security.brokers import ADMIN, start_brokers
from .cases.security.identities import Authority
from .cases.security.mqtt_logins import BAD_LOGIN, paho
from .cases.security.world import World

pytestmark = pytest.mark.highwater_only
GUIDE = Path(__file__).parents[2] / "docs/operators/security.md"
DEVICE, PASSWORD, TOKEN = "sensor-17", "päss of the device", "Bearer token-of-the-broker"
UNAVAILABLE = 0x88


@pytest.fixture(autouse=True)
def checked(launcher):
    with launcher.checking_brokers():
        yield
    logs = "".join(log.read_text(errors="replace") for log in launcher.logs())
    assert PASSWORD not in logs and TOKEN not in logs


class Service:
    """Allows everyone as `principal` after 50 ms, except that the next `failures` calls get status 503."""

    def __init__(self, certificate=None, principal=None):
        self.principal, self.failures, self.requests, self.connections = principal, 0, [], 0
        context = certificate and ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        if context:
            context.load_cert_chain(certificate)
        loop = asyncio.new_event_loop()
        server = loop.run_until_complete(asyncio.start_server(self.serve, "127.0.0.1", 0, ssl=context, backlog=1024))
        self.url = f"{'https' if context else 'http'}://127.0.0.1:{server.sockets[0].getsockname()[1]}/login"
        threading.Thread(target=loop.run_forever, daemon=True).start()

    async def serve(self, reader, writer):
        self.connections += 1
        try:
            while True:
                head = (await reader.readuntil(b"\r\n\r\n")).decode()
                login = json.loads(await reader.readexactly(int(re.search(r"content-length: (\d+)", head)[1])))
                self.requests.append((head, login))
                status, self.failures = 503 if self.failures else 200, max(0, self.failures - 1)
                await asyncio.sleep(0.05)
                body = json.dumps({"allow": True, "principal": self.principal})
                writer.write(f"HTTP/1.1 {status} X\r\ncontent-length: {len(body)}\r\n\r\n{body}".encode())
        except (asyncio.IncompleteReadError, OSError):
            writer.close()


def plain(world, password=PASSWORD):
    return logins.Login("PLAIN", password == PASSWORD, password, world.address("EXTERNAL"), world.ca,
                        world.create_topics(1)[0], 1, DEVICE)


def test_the_service_of_the_guide_decides_the_logins_of_real_clients(launcher):
    (source,) = re.findall(r"```python\n(.*?)```", GUIDE.read_text(), re.DOTALL)
    assert len(source.splitlines()) <= 20
    with sqlite3.connect(launcher.directory / "devices.db") as database:
        database.execute("CREATE TABLE devices (name, password_sha256)")
        database.execute("INSERT INTO devices VALUES (?, ?)", [DEVICE, hashlib.sha256(PASSWORD.encode()).hexdigest()])
    port = reserve_port()
    launcher.spawn("service", sys.executable, "-c", source, PORT=str(port)).wait_for(lambda: accepts(f"127.0.0.1:{port}"), "the service")
    world = World(launcher, 1, {"login.hook.url": f"http://127.0.0.1:{port}/login"}, False)
    # `paho` expects these rights.
    world.acls.allow(DEVICE, "ALL", "mqtt:users/alice/#", "topic:app-*", "group:app-*")
    for version, listener in ((mqtt.MQTTv311, "MQTT_TLS"), (mqtt.MQTTv5, "MQTT_WSS")):
        attempts = ((DEVICE, PASSWORD), (DEVICE, "wrong"), (DEVICE, None), (DEVICE, b"\xff\0"), ("absent", PASSWORD))
        equal([paho(world, listener, version, login) for login in attempts], [0] + [BAD_LOGIN] * 4, f"CONNACKs on {listener}")
    attempts = [plain(world), plain(world, "wrong")]
    logins.check(attempts, logins.each(attempts, logins.confluent_round_trip), "SASL authentication error", None)


def test_clients_retry_while_a_service_with_tls_fails(launcher):
    def is_reported():
        status = launcher.spawn("status", launcher.binary, "cluster", "status", "-b", world.address("INTERNAL"), "--user", ADMIN,
                                HIGHWATER_PASSWORD=scram.password_of(ADMIN))
        status.await_exit(None)
        text = status.log.read_text()
        status.log.unlink()
        return "The login hook of broker 1 is failing" in text

    authority = Authority(launcher.directory, "hook")
    service = Service(authority.issue("service"), "site")
    world = World(launcher, 1, {"login.hook.url": service.url, "login.hook.authorization": TOKEN, "login.hook.allow.cache.ms": 0,
                                "login.hook.truststore.location": authority.certificate}, False)
    world.acls.allow("site", "ALL", "mqtt:users/alice/#", "topic:app-*", "group:app-*")
    service.failures = 1
    equal(paho(world, "MQTT_TLS", mqtt.MQTTv311, (DEVICE, PASSWORD)), UNAVAILABLE, "CONNACK")
    eventually(is_reported, "the failure in health")
    equal(paho(world, "MQTT_TLS", mqtt.MQTTv311, (DEVICE, PASSWORD)), 0, "CONNACK")
    eventually(lambda: not is_reported(), "the recovery in health")
    assert f"authorization: {TOKEN}\r\n" in service.requests[0][0]

    service.failures, attempt, errors = 3, plain(world), []
    producer = ck.Producer(logins.librdkafka_settings(attempt) | {"log_level": 0, "error_cb": errors.append})
    producer.produce(attempt.topic, b"x", on_delivery=lambda error, _: errors.append(error or "delivered"))
    producer.flush(logins.WAIT_S)
    equal((errors.pop(), service.failures), ("delivered", 0), "librdkafka's outcome, and the failures left")
    # Applications exit on this code.
    assert ck.KafkaError._AUTHENTICATION not in [error.code() for error in errors], errors

    service.failures, attempt = 3, plain(world, "any")
    equal((logins.java(world, "round-trip", [attempt]), service.failures), (["ok"], 0), "Java's outcome, and the failures left")


def test_a_service_with_an_untrusted_certificate_gets_no_password(launcher):
    service = Service(Authority(launcher.directory, "hook").issue("service"))
    world = World(launcher, 1, {"login.hook.url": service.url}, False)
    equal((paho(world, "MQTT_TLS", mqtt.MQTTv5, (DEVICE, PASSWORD)), service.requests), (UNAVAILABLE, []), "CONNACK and requests")


def test_ten_thousand_devices_at_one_address_log_in_at_once(launcher):
    """The broker has its default settings, and the service takes 50 ms."""
    count, service = 10_000, Service()
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    listeners = dict.fromkeys(("KAFKA", "MQTT"), "SASL_PLAINTEXT")
    host, port = start_brokers(launcher, 1, listeners, {"login.hook.url": service.url})[1]["MQTT"].rsplit(":", 1)
    packets = [wire.connect(f"device-{number}", login=(f"device-{number}", PASSWORD)) for number in range(count)]
    devices = [socket.create_connection((host, port), 60) for _ in packets]
    start = time.monotonic()
    for device, packet in zip(devices, packets):
        device.sendall(packet)
    equal({device.recv(100)[3:4] for device in devices}, {b"\0"}, "reason codes of CONNACK")
    print(f"{count} logins took {time.monotonic() - start:.1f} s, on {service.connections} connections to the service")
    equal(len(service.requests), count, "calls")
    assert service.connections <= 256
