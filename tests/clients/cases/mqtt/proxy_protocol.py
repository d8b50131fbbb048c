"""The PROXY protocol: HAProxy in front of every kind of listener, and headers that no proxy sends."""

import contextlib
import shutil
import socket
import ssl
import struct
import time
from functools import partial

from harness.checks import equal, eventually
from harness.mqtt import wire
from harness.ports import accepts, reserve_port

from ..external import program
from ..model import Case
from ..security.identities import Authority
from .mosquitto import running
from .world import CASES, TIMEOUT_S, case

HAPROXY = shutil.which("haproxy") or "/usr/sbin/haproxy"
PROXY, ALLOWED, BLOCKED, OTHER = "127.0.0.2", "127.0.0.3", "127.0.0.4", "127.0.0.5"
SIGNATURE = b"\r\n\r\n\0\r\nQUIT\n"
CONNECT, CONNACK = wire.connect("", 4), b"\x20\x02\0\0"
UPGRADE = (b"GET / HTTP/1.1\r\nHost: x\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Version: 13\r\n"
           b"Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Protocol: mqtt\r\n\r\n")
# The setting of each protocol, its listeners without and with TLS, a first request, and a part of the response.
PROTOCOLS = (("listeners", ("PLAINTEXT", "SSL"), struct.pack(">IHH4sH", 10, 18, 0, b"ping", 0), b"ping"),
             ("mqtt.listeners", ("MQTT", "MQTT_TLS"), CONNECT, CONNACK),
             ("mqtt.websocket.listeners", ("MQTT_WS", "MQTT_WSS"), UPGRADE, b" 101 "))


def open_from(source, port):
    return socket.create_connection(("127.0.0.1", port), 20, (source, 0))


def exchange(source, port, request, tls=None):
    """The start of the response; empty if the connection is closed."""
    with contextlib.suppress(ConnectionError, ssl.SSLEOFError, ssl.SSLZeroReturnError), open_from(source, port) as plain:
        with tls.wrap_socket(plain, server_hostname="localhost") if tls else plain as stream:
            stream.sendall(request)
            return stream.recv(4096)
    return b""


def through_haproxy(option, launcher):
    authority = Authority(launcher.directory, "ca")
    tls = ssl.create_default_context(cafile=authority.certificate)
    # The port of the proxy and that of the broker.
    ports = {name: (reserve_port(), reserve_port()) for _, names, *_ in PROTOCOLS for name in names}
    settings = {key: ",".join(f"{name}://127.0.0.1:{ports[name][1]}" for name in names) for key, names, *_ in PROTOCOLS}
    cluster = launcher.cluster(1, settings | {
        "proxy.protocol.trusted.addresses": PROXY, "max.connections.per.ip.overrides": f"{BLOCKED}:0",
        "ssl.keystore.location": authority.issue("broker"), "authorizer.enable": "true",
        "allow.everyone.if.no.acl.found": "true"}, listeners=()).start()
    config = launcher.directory / "haproxy.cfg"
    config.write_text("global\n maxconn 100\ndefaults\n mode tcp\n timeout connect 20s\n timeout client 20s\n timeout server 20s\n" + "".join(
        f"listen {name}\n bind 127.0.0.1:{front}\n server broker 127.0.0.1:{back} source {PROXY} {option} check inter 500ms\n"
        for name, (front, back) in ports.items()))
    with running([HAPROXY, "-db", "-f", config]):
        eventually(lambda: all(accepts(f"127.0.0.1:{front}") for front, _ in ports.values()), "the ports of HAProxy")
        for _, names, request, response in PROTOCOLS:
            for name, context in zip(names, (None, tls)):
                front, back = ports[name]
                assert response in exchange(ALLOWED, front, request, context), f"no response through the proxy on {name}"
                assert response in exchange(ALLOWED, back, request, context), f"no response to a direct client on {name}"
                equal(exchange(BLOCKED, front, request, context), b"", f"the response to a blocked address on {name}")
        program([launcher.binary, "acl", "allow", "ANONYMOUS", "publish", "mqtt:w", "--host", ALLOWED, "-b", cluster.bootstrap])
        with_will = wire.connect("", 4, will=wire.Message("w"))
        equal([exchange(source, ports["MQTT"][0], with_will)[3] for source in (ALLOWED, OTHER)], [0, 5], "return codes")
        # Every listener gets a health check.
        time.sleep(0.6)
    log = cluster.brokers[1].log.read_text()
    assert f"rejected a connection from {BLOCKED}" in log and PROXY + ":" not in log, log


for version, option in ((1, "send-proxy"), (2, "send-proxy-v2 proxy-v2-options crc32c")):
    CASES.append(Case("haproxy", f"version_{version}_passes_the_address_on_every_listener", partial(through_haproxy, option),
                      TIMEOUT_S, highwater_only=True))


def v1(source):
    return f"PROXY TCP4 {source} 10.0.0.1 4711 1883\r\n".encode()


def v2(command, family, body):
    return SIGNATURE + struct.pack(">BBH", command, family, len(body)) + body


@case("hostile", nodes=(1,), settings=(f"listener.name.mqtt.proxy.protocol.trusted.addresses={PROXY}/31",
                                       "connection.authentication.timeout.ms=2000", "mqtt.presence.enable=true"))
def only_a_valid_proxy_header_from_a_trusted_address_is_accepted(world):
    port = int(world.address().rsplit(":", 1)[1])
    reader = world.subscriber("$presence/+")
    ipv6 = socket.inet_pton(socket.AF_INET6, "fd00::7") * 2 + struct.pack(">HH", 4711, 1883)
    valid = ((v1("10.1.2.3"), "10.1.2.3:4711"), (v1("10.1.2.34"), "10.1.2.34:4711"), (v2(0x21, 0x21, ipv6), "[fd00::7]:4711"),
             (b"PROXY UNKNOWN\r\n", PROXY), (v2(0x20, 0, b""), PROXY))
    for header, address in valid:
        for size in (1, 1000):
            client_id = world.name()
            with open_from(PROXY, port) as stream:
                stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                raw = header + wire.connect(client_id, 4)
                for at in range(0, len(raw), size):
                    stream.sendall(raw[at:at + size])
                    time.sleep(0.001)
                equal(stream.recv(4), CONNACK, f"the response after {header}")
            record = next(one for one in iter(reader.next, None) if one.topic == f"$presence/{client_id}")
            assert f'"address":"{address}'.encode() in record.payload, record
    for header in (b"", v1("10.1.2.300"), b"PROXY UNKNOWN" + b" " * 200 + b"\r\n", v1("10.1.2.3") * 2, v2(0x31, 0x21, ipv6),
                   v2(0x21, 0x21, ipv6[:20]), v2(0x21, 0x21, ipv6 + bytes(5000))):
        equal(exchange(PROXY, port, header + CONNECT), b"", f"the response after {header[:60]}")
    equal(exchange(PROXY, port, b"PROXY TCP4 10."), b"", "the response to an incomplete header")
    equal(exchange(OTHER, port, v1("10.1.2.3") + CONNECT), b"", "the response to an address that is not trusted")
    assert "no valid PROXY protocol header" in world.brokers[0].log.read_text()
