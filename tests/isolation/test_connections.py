"""One user or address takes all connections or password checks, and another user must still log in."""

import collections
import contextlib
import signal
import struct
import threading

import pytest

from clients.cases.security.session import Session
from harness.checks import equal, eventually
from harness.kafka.connection import Closed, Connection
from harness.mqtt import wire
from harness.ports import reserve_port

from .world import OTHER, World, raise_descriptor_limit

QUOTA_EXCEEDED = 0x97


def with_few_descriptors(launcher):
    """A broker with default settings, whose descriptor limit allows about 300 connections."""
    wrapper = launcher.directory / "limited"
    wrapper.write_text(f'#!/bin/sh\nulimit -n 1024\nexec "{launcher.binary}" "$@"\n')
    wrapper.chmod(0o755)
    launcher.binary = wrapper
    return World(launcher)


def take_all_connections(world):
    clients = []
    for _ in range(1024):
        client, code = world.mqtt("")
        if code:
            equal(code, QUOTA_EXCEEDED, "CONNACK at the limit")
            return clients
        clients.append(client)
    raise AssertionError("no connection was rejected")


def test_one_user_gets_max_connections_and_gives_one_up_for_another_user(launcher):
    world = World(launcher, {"max.connections": 20})
    clients = take_all_connections(world)
    equal(len(clients), 20, "connections of the only user")
    with pytest.raises(Closed):
        world.kafka()
    with world.kafka(OTHER):
        equal(clients.pop().closed_with(), QUOTA_EXCEEDED, "DISCONNECT of the newest connection")
        equal(world.mqtt("")[1], QUOTA_EXCEEDED, "CONNACK of its next attempt")
    for client in clients:
        client.ping()


def test_a_user_takes_all_descriptors(launcher):
    world = with_few_descriptors(launcher)
    with world.others_succeed(memory_mib=64):
        clients = take_all_connections(world)
    clients[0].ping()
    world.expect_named("connections")
    assert "ulimit -n" in world.http("/health")


@pytest.mark.parametrize("listener", ["KAFKA", "MQTT"])
def test_unfinished_first_requests_hold_bounded_memory(launcher, listener):
    raise_descriptor_limit()
    world, flood = World(launcher, {"memory.limit": 96 << 20}), []
    head = struct.pack(">i", 65_000) if listener == "KAFKA" else b"\x10" + wire.varint(65_000)
    with world.others_succeed(memory_mib=world.limit * 2 // 3 >> 20):
        for _ in range(4_000):
            flood.append(Connection(world.address(listener)))
            with contextlib.suppress(Closed):
                flood[-1].send_bytes(head + bytes(64_000))
    assert "connection_input_bytes, limited by memory.limit" in world.http("/health")


def test_connections_from_the_same_address_never_log_in(launcher):
    world = with_few_descriptors(launcher)
    flood, ended = collections.deque(maxlen=600), threading.Event()
    slow = Session(world.address("KAFKA"), source="127.0.0.2")

    def connect(count, pause_s):
        for number in range(count):
            if not ended.wait(pause_s):
                flood.append(Connection(world.address(("KAFKA", "MQTT")[number % 2])))

    with contextlib.ExitStack() as stack, world.others_succeed(memory_mib=64):
        stack.callback(ended.set)
        connect(600, 0.001)
        equal(flood[0].outcome(10), "closed", "the oldest connection of the flood")
        threading.Thread(target=connect, args=(6_000, 0.01), daemon=True).start()
    slow.log_in(OTHER)
    assert "Address:127.0.0.1 has reached its share of pending_logins" in world.broker.log.read_text()


def test_wrong_passwords_from_another_address_do_not_hold_up_a_login(launcher):
    world = World(launcher)

    def start(source):
        session = Session(world.address("KAFKA"), source=source)
        session.call("SaslHandshake", 1, Mechanism="PLAIN")
        return session

    def send(session, password):
        session.send("SaslAuthenticate", 1, {"AuthBytes": f"\0{OTHER}\0{password}".encode()})

    def failure_count():
        lines = world.http("/metrics").splitlines()
        return sum(int(line.split()[-1]) for line in lines if line.startswith("highwater_") and 'mechanism="PLAIN"' in line)

    flood = [start("127.0.0.2") for _ in range(900)]
    # All guesses arrive at once, however fast this client is.
    world.broker.send_signal(signal.SIGSTOP)
    for session in flood:
        send(session, "wrong")
    world.broker.send_signal(signal.SIGCONT)
    # The scrape is itself a login with a password. In order of arrival it would follow all guesses.
    assert eventually(failure_count, "a failed login", pause_s=0) < 800


def test_a_flood_of_the_peer_port_displaces_only_its_own_handshakes(launcher):
    address, secret = f"127.0.0.1:{reserve_port()}", launcher.directory / "secret"
    secret.write_text("s" * 64)
    broker = launcher.cluster(flags=("--node-id", 1, "--cluster", f"1@{address}", "--secret-file", secret)).start().brokers[1]
    first = Connection(address)
    flood = [Connection(address, source="127.0.0.2") for _ in range(300)]
    equal((flood[0].outcome(3), first.outcome(0.01)), ("closed", "open"), "the oldest connection of each address")
    eventually(lambda: "Address:127.0.0.2 has reached its share of peer_handshakes" in broker.log.read_text(), "the warning")
