"""Brokers with named listeners: one or three Highwater processes, or one Apache Kafka for comparison."""

from harness import apache_kafka
from harness.launcher import APACHE_KAFKA
from harness.ports import reserve_ports

from . import scram

ADMIN = "admin"


def start_brokers(launcher, count, listeners, settings, users=(ADMIN,)):
    """Starts brokers, and returns node id -> listener name -> HOST:PORT.

    `listeners` maps each name to its security protocol. Names that start with MQTT are MQTT listeners, and WebSocket
    listeners if they also contain WS.
    """
    if launcher.binary == APACHE_KAFKA:
        assert count == 1, "Apache Kafka runs as one node"
        return {1: start_apache_kafka(launcher, listeners, settings, users)}
    settings = {"listener.security.protocol.map": protocol_map(listeners),
                "sasl.initial.users": scram.initial_users(users), **settings}
    for name in listeners:
        key = "listeners" if not name.startswith("MQTT") else "mqtt.websocket.listeners" if "WS" in name else "mqtt.listeners"
        settings[key] = ",".join(filter(None, [settings.get(key), f"{name}://127.0.0.1:0"]))
    cluster = launcher.cluster(count, settings, listeners=()).start()
    return {node: broker.ready["listeners"] for node, broker in cluster.brokers.items()}


def protocol_map(listeners):
    return ",".join(f"{name}:{protocol}" for name, protocol in listeners.items())


def start_apache_kafka(launcher, listeners, settings, users):
    """Returns the addresses of one KRaft node. Its internal listeners are not authenticated."""
    listeners = {name: protocol for name, protocol in listeners.items() if not name.startswith("MQTT")}
    listeners |= {"BROKER": "PLAINTEXT", "CONTROLLER": "PLAINTEXT"}
    bound = {name: f"127.0.0.1:{port}" for name, port in zip(listeners, reserve_ports(len(listeners)))}
    own = {"controller.quorum.voters": f"1@{bound['CONTROLLER']}",
           "listeners": ",".join(f"{name}://{address}" for name, address in bound.items()),
           "listener.security.protocol.map": protocol_map(listeners), "inter.broker.listener.name": "BROKER",
           **apache_kafka.SMALL_INTERNAL_TOPICS}
    for name in (name for name, protocol in listeners.items() if protocol.startswith("SASL")):
        own |= {f"listener.name.{name.lower()}.{key}": value for key, value in login_modules(users).items()}
    own |= {**settings, "super.users": f"User:ANONYMOUS;{settings.get('super.users', '')}"}
    urls = ",".join(str(value) for key, value in own.items() if key.endswith("jwks.endpoint.url"))
    flags = [*apache_kafka.TEST_JVM_FLAGS, f"-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={urls}"]
    node = launcher.add(apache_kafka.Node(launcher.directory / "kafka", own, jvm_flags=flags))
    node.format(*(part for user in users for mechanism in scram.HASHES
                  for part in ("--add-scram", f"{mechanism}=[name={user},password={scram.password_of(user)}]")))
    node.spawn()
    node.await_start()
    return bound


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
