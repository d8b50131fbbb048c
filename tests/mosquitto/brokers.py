"""Starts Highwater or mosquitto behind the same interface, `World`."""

import tempfile
from pathlib import Path

from clients.cases.mqtt.world import World
from harness import mosquitto
from harness.ports import reserve_port


class Mosquitto(World):
    """A running mosquitto that allows anonymous clients. `conf` has further lines of its configuration file.

    It has the methods of `World` that make MQTT clients. `process` can be stopped, and `start` starts it again.
    """

    def __init__(self, launcher, conf=()):
        super().__init__(launcher, 1, None)
        self.port = reserve_port()
        directory = Path(tempfile.mkdtemp(prefix="mosquitto-", dir=launcher.directory))
        self.process = launcher.add(mosquitto.Mosquitto(directory, self.port, conf))
        self.start()

    def address(self, node=None):
        return f"127.0.0.1:{self.port}"

    def start(self):
        self.process.spawn()
        self.process.await_start()


def highwater(launcher, settings=None, count=1, listeners=("kafka", "mqtt", "http"), **options):
    """Starts Highwater. The arguments are those of `Launcher.cluster`."""
    return World(launcher, count, launcher.cluster(count, settings, listeners=listeners, **options).start())


class EitherBroker:
    """The value of the `broker` fixture."""

    def __init__(self, launcher, is_mosquitto):
        self.launcher, self.directory, self.is_mosquitto = launcher, launcher.directory, is_mosquitto

    def start(self, settings=None, conf=(), **options):
        """Starts Highwater with `settings` and `options`, or mosquitto with the equivalent `conf`."""
        return Mosquitto(self.launcher, conf) if self.is_mosquitto else highwater(self.launcher, settings, **options)
