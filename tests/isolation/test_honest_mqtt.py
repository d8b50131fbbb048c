"""Ordinary MQTT clients, many or slow, are served."""

import resource
import socket
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness.checks import equal
from harness.mqtt import wire
from harness.mqtt.raw import Raw
from harness.mqtt.wire import Message


def start(launcher, settings):
    """Returns the MQTT address of a broker without logins."""
    listeners = {"listeners": "PLAINTEXT://127.0.0.1:0", "mqtt.listeners": "MQTT://127.0.0.1:0"}
    return launcher.cluster(1, listeners | settings, listeners=()).start().brokers[1].ready["listeners"]["MQTT"]


@pytest.mark.parametrize("old", ["closed", "half-open"])
def test_a_fleet_of_stored_sessions_reconnects_at_once(launcher, old):
    """The limit has no room for the old and the new connections together."""
    descriptors = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (descriptors, descriptors))
    count = min(10_000, descriptors // (2 if old == "closed" else 3))
    host, port = start(launcher, {"max.connections": count * 9 // 8, "memory.limit": 4 << 30}).rsplit(":", 1)
    packets = [wire.connect(f"device-{number}", clean=False, session_expiry=3600, will=Message("gone", b"x", 1))
               for number in range(count)]
    previous = []
    for is_present in (0, 1, 1):
        devices = []
        for packet in packets:
            devices.append(socket.create_connection((host, port), 60))
            devices[-1].sendall(packet)
        equal({device.recv(100)[2:4] for device in devices}, {bytes([is_present, 0])}, "flags and reason codes of CONNACK")
        for device in devices if old == "closed" else previous:
            device.close()
        previous = devices


def test_slow_subscribers_of_a_large_message_wait_for_memory_and_stay_connected(launcher):
    def download(number):
        client = Raw(address)
        client.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 16)
        equal((client.connect(f"device-{number}"), client.subscribe("firmware")), (0, [1]), "CONNACK and SUBACK")
        # The first read may have had a part of the message.
        missing = len(firmware.payload) - (1 << 20)
        while missing > 0:
            chunk = client.socket.recv(1 << 16)
            assert chunk, f"closed with {missing} bytes missing"
            missing -= len(chunk)
            time.sleep(len(chunk) / 2e6)

    address = start(launcher, {"mqtt.max.queued.bytes": 32 << 20, "num.threads": 1})
    publisher, firmware = Raw(address), Message("firmware", bytes(12 << 20), 1, True)
    publisher.connect("publisher")
    publisher.publish(firmware)
    with ThreadPoolExecutor(6) as pool:
        list(pool.map(download, range(6)))
