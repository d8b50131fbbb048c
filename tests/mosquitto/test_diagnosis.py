"""What an operator is told about a device that is disconnected, and about a bridge that is refused."""

import json

from clients.cases.mqtt import mapping
from harness.checks import eventually

from .brokers import Mosquitto, highwater


def test_takeovers_and_missed_keep_alives_are_logged_and_described(launcher):
    world = highwater(launcher, count=3)
    for turn in range(20):
        world.connect("twin", node=1 + turn % 2)
    silent = world.session("silent", keep_alive=1, node=2)
    eventually(lambda: "keep alive" in mapping.highwater(world, "session", "describe", "silent"), "the disconnect")
    silent.closed_with()

    [session] = json.loads(mapping.highwater(world, "session", "describe", "silent", "-o", "json"))
    assert (session["last_disconnect"]["broker"], session["state"]) == (2, "offline")
    assert "taken over" in mapping.highwater(world, "session", "describe", "twin", code=1)
    assert "taken over" in json.loads(world.get("/api/mqtt/session?client_id=twin", node=3))["last_disconnect"]["reason"]

    lines = [line for log in launcher.logs() for line in log.read_text().splitlines()]
    assert 2 <= sum("twin" in line and "taken over" in line for line in lines) <= 6
    assert sum("silent" in line and "keep alive of 1 s" in line for line in lines) == 1


def test_the_reason_for_a_refused_bridge_reaches_the_operator_but_not_the_public(launcher):
    remote = Mosquitto(launcher, ["allow_anonymous false"])
    world = highwater(launcher, {"mqtt.bridges": f"b mqtt://{remote.address()} out=t/#"})
    eventually(lambda: "bridge_down" in world.get("/health"), "health")
    assert "password.file" not in world.get("/health")
    for view in (world.get("/api/cluster"), world.get("/api/admin/bridges")):
        assert "not authorized" in view and "password.file" in view
    status = world.cluster.command("cluster", "status", "-b", world.cluster.bootstrap, codes=range(10))
    assert "password.file" in json.dumps(status)
