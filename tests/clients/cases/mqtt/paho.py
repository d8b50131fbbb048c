"""paho-mqtt behind the interface of `Client`."""

import queue
import socket

import paho.mqtt.client as mqtt
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties
from paho.mqtt.reasoncodes import ReasonCode
from paho.mqtt.subscribeoptions import SubscribeOptions

from harness.checks import equal
from harness.mqtt.client import LIMIT_S, Client
from harness.mqtt.wire import Message

# The names of `wire.PROPERTIES` -> paho's.
NAMES = {
    "payload_format": "PayloadFormatIndicator", "expiry": "MessageExpiryInterval", "content_type": "ContentType",
    "response_topic": "ResponseTopic", "correlation_data": "CorrelationData", "user": "UserProperty",
    "subscription_ids": "SubscriptionIdentifier", "session_expiry": "SessionExpiryInterval",
    "assigned_client_id": "AssignedClientIdentifier", "will_delay": "WillDelayInterval",
    "receive_maximum": "ReceiveMaximum", "topic_alias_maximum": "TopicAliasMaximum", "topic_alias": "TopicAlias",
    "maximum_packet_size": "MaximumPacketSize", "shared_available": "SharedSubscriptionAvailable",
}


class Paho(Client):
    """Connects at once; `code` and `connack` are the reason code and the properties of the CONNACK."""

    def __init__(self, world, client_id=None, version=5, clean=True, keep_alive=60, will=None, login=None, **values):
        self.client_id, self.version = world.name() if client_id is None else client_id, version
        self.client = client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, self.client_id, protocol=version,
                                           clean_session=None if version == 5 else clean, reconnect_on_failure=False)
        self.messages, self.responses, self.acks, self.ends = (queue.Queue() for _ in range(4))
        client.on_socket_open = lambda _c, _u, opened: opened.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        client.on_connect = lambda _c, _u, *connack: self.responses.put(connack)
        client.on_subscribe = client.on_unsubscribe = lambda _c, _u, _id, codes, _p: self.responses.put(codes)
        client.on_publish = lambda _c, _u, _id, code, _p: self.acks.put(code.value)
        client.on_disconnect = lambda _c, _u, flags, code, _p: self.ends.put(flags.is_disconnect_packet_from_server)
        client.on_message = lambda _c, _u, one: self.messages.put(
            Message(one.topic, one.payload, one.qos, bool(one.retain), from_paho(one.properties)))
        if will:
            client.will_set(will.topic, will.payload, will.qos, will.retain,
                            self.to_paho(PacketTypes.WILLMESSAGE, will.properties))
        if login:
            client.username_pw_set(*login)
        host, port = world.address().rsplit(":", 1)
        more = {"clean_start": clean, "properties": self.to_paho(PacketTypes.CONNECT, values)} if version == 5 else {}
        client.connect(host, int(port), keep_alive, **more)
        client.loop_start()
        flags, code, properties = wait(self.responses)
        self.code, self.connack = code.value, from_paho(properties)
        equal(flags.session_present, False, "session present")

    def to_paho(self, packet_type, values):
        if self.version < 5:
            return None
        properties = Properties(packet_type)
        for name, value in values.items():
            setattr(properties, NAMES[name], value)
        return properties

    def next(self):
        return wait(self.messages)

    def subscribe(self, topic_filter, qos=2, identifier=None, **options):
        """`options` are those of paho's `SubscribeOptions`. Returns the reason code of the SUBACK."""
        if self.version < 5:
            self.client.subscribe(topic_filter, qos)
        else:
            properties = self.to_paho(PacketTypes.SUBSCRIBE, {"subscription_ids": identifier} if identifier else {})
            self.client.subscribe(topic_filter, options=SubscribeOptions(qos, **options), properties=properties)
        return wait(self.responses)[0].value

    def unsubscribe(self, topic_filter):
        self.client.unsubscribe(topic_filter)
        return [code.value for code in wait(self.responses)]

    def try_publish(self, *messages):
        """Returns the reason codes of the acknowledgements."""
        for one in messages:
            self.client.publish(one.topic, one.payload, one.qos, one.retain,
                                self.to_paho(PacketTypes.PUBLISH, one.properties))
        return [wait(self.acks) for _ in messages]

    def publish(self, *messages):
        equal([code for code in self.try_publish(*messages) if code >= 0x80], [], "error codes of publishes")

    def disconnect(self, reason=0):
        self.client.disconnect(ReasonCode(PacketTypes.DISCONNECT, identifier=reason) if reason else None)
        wait(self.ends)

    def drop(self):
        """Ends the connection without DISCONNECT."""
        self.client.socket().shutdown(socket.SHUT_RDWR)


def from_paho(properties):
    return {ours: getattr(properties, theirs) for ours, theirs in NAMES.items() if hasattr(properties, theirs)}


def wait(events):
    try:
        return events.get(timeout=LIMIT_S)
    except queue.Empty:
        raise TimeoutError(f"paho reported nothing for {LIMIT_S} s") from None
