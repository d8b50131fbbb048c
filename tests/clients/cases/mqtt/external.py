"""Cases of mqtt (npm) and rumqttc. Each program takes the name of a case and two MQTT addresses."""

import re

from ..external import CACHE, HERE, NODE_ENVIRONMENT, program
from .world import case


def register_all(client, pattern, file, command):
    for name in re.findall(pattern, file.read_text(), re.MULTILINE):
        case(client, name=name)(lambda world, name=name: program(
            [*command, name, world.address(), world.address()], timeout_s=90, environment=NODE_ENVIRONMENT))


register_all("mqtt.js", r"^claim\('(\w+)'", HERE / "js/mqtt/main.js", ["node", str(HERE / "js/mqtt/main.js")])
register_all("rumqttc", r"^fn (\w+)\(addresses: &Addresses\)", HERE / "rust/src/bin/mqtt.rs",
             [str(CACHE / "rust/release/mqtt")])
