"""Home Assistant's MQTT integration, behind a load balancer, while its broker is killed."""

import json
import time
from pathlib import Path

import pytest

from clients.cases.mqtt.balancer import Balancer
from harness.checks import equal
from harness.mqtt.wire import Message
from harness.process import run

from .brokers import highwater

CLIENTS = Path(__file__).parents[1] / "clients"
RELAY, POWER = "switch.plug_relay", "sensor.plug_power"
DISCOVERY = {
    "device": {"identifiers": "plug", "name": "Plug"},
    "origin": {"name": "test"},
    "availability_topic": "plug/status",
    "components": {
        "relay": {"platform": "switch", "name": "Relay", "unique_id": "relay", "state_topic": "plug/relay", "command_topic": "plug/set"},
        "power": {"platform": "sensor", "name": "Power", "unique_id": "power", "state_topic": "plug/power"},
    },
}
# A broker's wills are due after it has been fenced for 10 s.
WILLS_DUE_S = 20


@pytest.fixture
def python():
    cache = run(CLIENTS / "setup", "--only", "home-assistant", timeout_s=1800).strip()
    return f"{cache}/home-assistant/bin/python"


class HomeAssistant:
    def __init__(self, launcher, python, name, port):
        directory = launcher.directory / name
        directory.mkdir()
        (directory / "configuration.yaml").touch()
        self.changes = directory / "changes.jsonl"
        with self.changes.open("w") as output:
            self.process = launcher.spawn(name, python, CLIENTS / "home-assistant/instance.py", directory, port, stdout=output)

    def history(self, entity):
        changes = map(json.loads, self.changes.read_text().split("\n")[:-1])
        return [state for name, state in changes if name == entity]

    def await_states(self, relay, power):
        self.process.wait_for(lambda: self.history(RELAY)[-1:] + self.history(POWER)[-1:] == [relay, power],
                              f"the states {relay} and {power}", 120)


def retained(topic, text):
    return Message(topic, text.encode(), retain=True)


@pytest.mark.slow
def test_a_discovered_device_keeps_its_state_through_a_failover(launcher, python):
    world = highwater(launcher, count=3, faults=True)

    def connect_plug(node=None):
        plug = world.subscriber("plug/set", client_id="plug", version=4, node=node, will=retained("plug/status", "offline"))
        plug.publish(retained("plug/status", "online"))
        return plug

    def switch(plug, state):
        home.process.send(f"switch turn_{state} {RELAY}")
        equal(plug.next().payload.decode(), state.upper(), "the command")
        plug.publish(retained("plug/relay", state.upper()))

    world.connect().disconnect()
    world.cluster.await_whole()
    leader = world.kafka().leader("mqtt.messages")
    plug = connect_plug(leader)
    plug.publish(retained("homeassistant/device/plug/config", json.dumps(DISCOVERY)),
                 retained("plug/relay", "OFF"), retained("plug/power", "7"))
    observer = world.subscriber("homeassistant/status", node=leader % 3 + 1)
    balancer = Balancer(world, preferred=leader)
    home = HomeAssistant(launcher, python, "home", balancer.port)
    home.await_states("off", "7")
    equal(observer.next().payload, b"online", "the birth message")
    switch(plug, "on")
    home.await_states("on", "7")

    equal(world.kafka().leader("mqtt.messages"), leader, "the leader")
    before = len(home.history(RELAY))
    killed_at = world.cluster.kill(leader)
    home.await_states("unavailable", "unavailable")
    # The device repeats neither its discovery message nor its state.
    plug = connect_plug()
    home.await_states("on", "7")
    equal([one.payload for one in observer.take(2)], [b"offline", b"online"], "the will and the birth message")

    # An instance without a cache shows that the cluster has the state, and that no late will replaces it.
    time.sleep(max(0, killed_at + WILLS_DUE_S - time.monotonic()))
    fresh = HomeAssistant(launcher, python, "fresh", balancer.port)
    fresh.await_states("on", "7")
    equal(set(home.history(RELAY)[before:]), {"unavailable", "on"}, "states since the failure")
    switch(plug, "off")
    plug.publish(retained("plug/power", "0"))
    home.await_states("off", "0")
