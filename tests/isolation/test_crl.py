"""A certificate revocation list ends open connections and their wills, and rejects new ones, on every kind of listener."""

import contextlib
import signal
import socket
import ssl
import subprocess

import pytest

from harness.checks import equal, eventually
from harness.kafka import protocol
from harness.mqtt import wire
from harness.mqtt.raw import Raw
from harness.process import run

REQUESTS = {"KAFKA": protocol.data(protocol.header(18, 0)), "MQTT": wire.connect("", 5),
            "HTTP": b"GET /absent HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n"}


class Authority:
    """The files of `highwater secure init`, and a list that is made as in docs/operators/security.md."""

    def __init__(self, launcher):
        self.path = launcher.directory / "secure"
        run(launcher.binary, "secure", "init", self.path)
        for name in ("stolen", "other"):
            run(launcher.binary, "secure", "cert", self.path, name)
        (self.path / "crl.cnf").write_text("[ca]\ndefault_ca=ca\ncertificate=ca.pem\nprivate_key=ca-key.pem\ndatabase=index.txt\n"
                                           "crlnumber=crlnumber\ndefault_md=sha256\ndefault_crl_days=3650\n")
        self.generate("touch index.txt; echo 01 > crlnumber")
        files = {"keystore": "server", "key": "server-key", "truststore": "ca", "crl": "crl"}
        self.settings = {f"ssl.{key}.location": self.path / f"{name}.pem" for key, name in files.items()}

    def revoke(self, name):
        self.generate(f"openssl ca -config crl.cnf -revoke {name}.pem")

    def generate(self, before):
        run("sh", "-ec", f'cd "$0"; {before}; openssl ca -config crl.cnf -gencrl -out crl.pem', self.path)

    def context(self, name, version):
        context = ssl.create_default_context(cafile=self.path / "ca.pem")
        context.load_cert_chain(self.path / f"{name}.pem", self.path / f"{name}-key.pem")
        context.maximum_version = version
        return context


def reload(broker, line):
    broker.send_signal(signal.SIGHUP)
    eventually(lambda: line in broker.log.read_text(), line)


def is_open(stream, timeout_s):
    stream.settimeout(timeout_s)
    try:
        with contextlib.suppress(ConnectionResetError):
            while stream.recv(4096):
                pass
    except TimeoutError:
        return True
    return False


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3], ids=["1.2", "1.3"])
def test_a_revoked_client_is_disconnected_and_cannot_resume(launcher, version):
    authority = Authority(launcher)
    settings = {"listeners": "KAFKA://127.0.0.1:0", "mqtt.listeners": "MQTT://127.0.0.1:0", "http.listeners": "HTTP://127.0.0.1:0",
                "listener.security.protocol.map": "KAFKA:SSL,MQTT:SSL,HTTP:SSL", "ssl.client.auth": "required"}
    broker = launcher.cluster(1, authority.settings | settings, listeners=()).start().brokers[1]
    stolen, other = (authority.context(name, version) for name in ("stolen", "other"))

    def connect(context, listener, session=None):
        host, port = broker.ready["listeners"][listener].rsplit(":", 1)
        stream = context.wrap_socket(socket.create_connection((host, int(port)), 20), server_hostname=host, session=session)
        stream.sendall(REQUESTS[listener])
        assert stream.recv(4096), f"no response on {listener}"
        return stream

    revoked, kept = ([connect(context, listener) for listener in REQUESTS] for context in (stolen, other))
    sessions = [stream.session for stream in revoked]
    authority.revoke("stolen")
    reload(broker, "ssl.crl.location revokes their certificate")
    equal([is_open(it, 5) for it in revoked] + [is_open(it, 0.05) for it in kept], 3 * [False] + 3 * [True], "open connections")

    (authority.path / "crl.pem").write_text("")
    reload(broker, "(ssl.crl.location): it has no BEGIN X509 CRL section")
    for listener, session in zip(REQUESTS, sessions):
        with pytest.raises(ssl.SSLError, match="CERTIFICATE_REVOKED"):
            connect(stolen, listener, session)
        connect(other, listener)


def test_every_broker_reports_a_rejected_list_until_it_is_corrected(launcher):
    authority = Authority(launcher)
    valid = (authority.path / "crl.pem").read_text()
    for node in (1, 2):
        (authority.path / f"crl-{node}.pem").write_text(valid)
    settings = {"security.inter.broker.protocol": "SSL", "ssl.crl.location": authority.path / "crl-{node}.pem"}
    cluster = launcher.cluster(2, authority.settings | settings).start()
    run(launcher.binary, "secure", "init", launcher.directory / "foreign")

    def reports():
        commands = ([launcher.binary, "cluster", "status", "-o", "json", "-b", it.ready["listeners"]["PLAINTEXT"]] for it in cluster.brokers.values())
        return [b"tls_reload_failed" in subprocess.run(it, capture_output=True, check=False, timeout=30).stdout for it in commands]

    (launcher.directory / "foreign" / "crl.pem").replace(authority.path / "crl-1.pem")
    reload(cluster.brokers[1], "is not a CA of ssl.truststore.location")
    eventually(lambda: all(reports()), "the warning")
    (authority.path / "crl-1.pem").write_text(valid)
    eventually(lambda: not any(reports()), "the end of the warning")


def test_a_broker_ends_and_rejects_the_connections_of_a_revoked_broker(launcher):
    authority = Authority(launcher)
    for node in (1, 2):
        (authority.path / f"crl-{node}.pem").write_text((authority.path / "crl.pem").read_text())
    settings = {"security.inter.broker.protocol": "SSL", "ssl.crl.location": authority.path / "crl-{node}.pem"}
    cluster = launcher.cluster(2, authority.settings | settings).start()
    authority.revoke("server")
    (authority.path / "crl.pem").replace(authority.path / "crl-1.pem")

    def is_logged(text):
        return any(text in line and "ssl.crl.location revokes" in line for line in cluster.brokers[1].log.read_text().splitlines())

    for text in ("closed", "on the peer port failed", "with the broker at"):
        eventually(lambda: is_logged(text), text)
    for broker in cluster.brokers.values():
        broker.kill()


@pytest.mark.parametrize("provider, restarts", [("rustls", False), ("rustls", True), ("openssl", False)])
def test_the_wills_of_a_revoked_certificate_are_discarded(launcher, provider, restarts):
    authority = Authority(launcher)
    settings = {"mqtt.listeners": "MQTT://127.0.0.1:0", "listener.security.protocol.map": "MQTT:SSL",
                "ssl.client.auth": "required", "ssl.provider": provider, "listeners": "PLAINTEXT://127.0.0.1:0"}
    cluster = launcher.cluster(1, authority.settings | settings, listeners=(), faults=restarts).start()
    broker = cluster.brokers[1]

    def connect(name, client_id, delay_s=None):
        client = Raw(broker.ready["listeners"]["MQTT"])
        client.socket = authority.context(name, ssl.TLSVersion.TLSv1_3).wrap_socket(client.socket, server_hostname="127.0.0.1")
        will = None if delay_s is None else wire.Message(f"wills/{client_id}", b"gone", retain=True, properties={"will_delay": delay_s})
        equal(client.connect(client_id, clean=False, will=will, session_expiry=3600), 0, "reason code of CONNACK")
        return client

    connect("stolen", "delayed", 5).socket.close()
    connect("other", "honest", 7).socket.close()
    still_open = connect("stolen", "open", 0)
    if restarts:
        cluster.kill(1)
    authority.revoke("stolen")
    if restarts:
        cluster.start(1)
    else:
        reload(broker, "ssl.crl.location revokes their certificate")
    assert not is_open(still_open.socket, 5)

    observer = connect("other", "observer")
    observer.subscribe("wills/#")
    equal([it.topic for it in observer.take(1) + observer.drain()], ["wills/honest"], "published wills")
