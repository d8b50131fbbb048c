"""Brokers with named listeners: one or three Highwater processes, or one Apache Kafka for comparison."""

import json
import os
import shlex
import subprocess

import apache_kafka
from ledgers.broker import Broker
from ledgers.ports import reserve_ports

from ..external import APACHE_KAFKA
from . import scram

ADMIN = "admin"


def brokers_of(binary, directory, count, listeners, settings, users=(ADMIN,)):
    """Returns brokers that are not started. `listeners` maps each name to its security protocol; names that
    start with MQTT are MQTT listeners, and WebSocket listeners if they also contain WS."""
    kind = ApacheKafka if binary == APACHE_KAFKA else Highwater
    return kind(binary, directory, count, listeners, settings, users)


def protocol_map(listeners):
    return ",".join(f"{name}:{protocol}" for name, protocol in listeners.items())


class Highwater:
    """`addresses[node id][listener name]` is HOST:PORT once the brokers have started."""

    def __init__(self, binary, directory, count, listeners, settings, users):
        self.addresses, self.brokers = {}, {}
        settings = {"listener.security.protocol.map": protocol_map(listeners),
                    "sasl.initial.users": scram.initial_users(users), **settings}
        for name in listeners:
            key = "listeners" if not name.startswith("MQTT") else \
                "mqtt.websocket.listeners" if "WS" in name else "mqtt.listeners"
            settings[key] = ",".join(filter(None, [settings.get(key), f"{name}://127.0.0.1:0"]))
        options = [part for key, value in settings.items() for part in ("-c", f"{key}={value}")]
        secret = directory / "cluster.secret"
        secret.write_text(os.urandom(32).hex())
        voters = ",".join(f"{node}@127.0.0.1:{port}" for node, port in enumerate(reserve_ports(count), 1))
        for node in range(1, count + 1):
            own = directory / f"node-{node}"
            own.mkdir()
            cluster = ["--node-id", str(node), "--cluster", voters, "--secret-file", str(secret)] if count > 1 else []
            command = "{binary} start --data-dir {data} --ready-file {ready} " + shlex.join(cluster + options)
            self.brokers[node] = Broker(command, binary, own)

    def start(self):
        for broker in self.brokers.values():
            broker.spawn()
        for node, broker in self.brokers.items():
            broker.await_start()
            self.addresses[node] = json.loads(broker.ready.read_text())["listeners"]

    def stop(self):
        """Stops the brokers; returns a description of each that had exited or did not exit with code 0."""
        started = {node: broker for node, broker in self.brokers.items() if broker.process}
        exited = [node for node, broker in started.items() if not broker.alive()]
        for broker in started.values():
            broker.process.terminate()
        for broker in started.values():
            try:
                broker.await_end()
            except subprocess.TimeoutExpired:
                broker.process.kill()
        return [f"broker {node} exited with {broker.process.returncode}: {broker.tail()}"
                for node, broker in started.items() if broker.process.wait() != 0 or node in exited]

    def logs(self):
        return "".join(broker.log.read_text(errors="replace") for broker in self.brokers.values())


class ApacheKafka:
    """The interface of `Highwater` for one KRaft node. Its internal listeners are not authenticated."""

    def __init__(self, _binary, directory, count, listeners, settings, users):
        assert count == 1, "Apache Kafka runs as one node"
        self.users = users
        listeners = {name: protocol for name, protocol in listeners.items() if not name.startswith("MQTT")}
        listeners |= {"BROKER": "PLAINTEXT", "CONTROLLER": "PLAINTEXT"}
        bound = {name: f"127.0.0.1:{port}" for name, port in zip(listeners, reserve_ports(len(listeners)))}
        self.addresses = {1: bound}
        own = {"controller.quorum.voters": f"1@{bound['CONTROLLER']}",
               "listeners": ",".join(f"{name}://{address}" for name, address in bound.items()),
               "listener.security.protocol.map": protocol_map(listeners), "inter.broker.listener.name": "BROKER",
               **apache_kafka.SMALL_INTERNAL_TOPICS}
        for name in (name for name, protocol in listeners.items() if protocol.startswith("SASL")):
            own |= {f"listener.name.{name.lower()}.{key}": value for key, value in login_modules(users).items()}
        own |= {**settings, "super.users": f"User:ANONYMOUS;{settings.get('super.users', '')}"}
        urls = ",".join(str(value) for key, value in own.items() if key.endswith("jwks.endpoint.url"))
        flags = [*apache_kafka.TEST_JVM_FLAGS, f"-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={urls}"]
        self.node = apache_kafka.Node(directory, own, jvm_flags=flags)

    def start(self):
        credentials = [part for user in self.users for mechanism in scram.HASHES
                       for part in ("--add-scram", f"{mechanism}=[name={user},password={scram.password_of(user)}]")]
        self.node.format(*credentials)
        self.node.spawn()
        self.node.await_start()

    def stop(self):
        self.node.kill()
        return []

    def logs(self):
        return self.node.log.read_text(errors="replace")


def login_modules(users):
    """Apache Kafka's JAAS settings for one listener."""
    package = "org.apache.kafka.common.security"
    passwords = " ".join(f'user_{user}="{scram.password_of(user)}"' for user in users)
    return {"plain.sasl.jaas.config": f"{package}.plain.PlainLoginModule required {passwords};",
            "scram-sha-256.sasl.jaas.config": f"{package}.scram.ScramLoginModule required;",
            "scram-sha-512.sasl.jaas.config": f"{package}.scram.ScramLoginModule required;",
            "oauthbearer.sasl.jaas.config": f"{package}.oauthbearer.OAuthBearerLoginModule required;",
            "oauthbearer.sasl.server.callback.handler.class":
                f"{package}.oauthbearer.OAuthBearerValidatorCallbackHandler"}
