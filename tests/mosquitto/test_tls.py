"""TLS devices, certificates and remote brokers that work with mosquitto's defaults."""

import fcntl
import os
import re
import signal
import socket
import ssl
import subprocess
from pathlib import Path

import pytest

from harness.checks import equal, eventually, same
from harness.mqtt.client import numbered
from harness.mqtt.raw import Closed, Raw
from harness.mqtt.wire import Message
from harness.ports import accepts, reserve_port
from harness.process import apt_install, run

from .brokers import EitherBroker, highwater

OPENSSL = {"listener.name.mqtt_tls.ssl.provider": "openssl"}
HOST = "subjectAltName=DNS:localhost,IP:127.0.0.1"
LEAF = "basicConstraints=CA:FALSE"
CA = "basicConstraints=CA:TRUE"
# CONNECT and SUBSCRIBE to `#` in MQTT 3.1.1, and the length of their responses.
REQUEST, ACKS_BYTES = b"\x10\x0d\0\4MQTT\4\2\0\0\0\1d" b"\x82\6\0\1\0\1#\0", 9

each_library = pytest.mark.parametrize("library", ["rustls", "openssl", "mosquitto"])


def issue(directory, name, issuer=None, extension=None, key="prime256v1", subject=None):
    """Writes a certificate and its key to one file. Without an extension, OpenSSL 3.0 issues X.509 version 1."""
    path, extensions = directory / f"{name}.pem", directory / "extensions"
    algorithm = [key] if key.startswith("rsa") else ["ec", "-pkeyopt", f"ec_paramgen_curve:{key}"]
    request = run("openssl", "req", "-newkey", *algorithm, "-nodes", "-keyout", path, "-utf8", "-subj", subject or f"/CN={name}")
    extensions.write_text(extension or "")
    certificate = run("openssl", "x509", "-req", *(["-CA", issuer] if issuer else ["-key", path]),
                      *(["-extfile", extensions] if extension else []), input=request)
    path.write_text(certificate + path.read_text())
    return path


def revoke(ca, *certificates):
    """Writes a version 1 CRL."""
    config, index, crl = (ca.with_suffix(suffix) for suffix in (".cnf", ".index", ".crl"))
    index.touch()
    config.write_text(f"[ca]\ndefault_ca=ca\ncertificate={ca}\nprivate_key={ca}\ndatabase={index}\ndefault_md=sha256\n")
    for certificate in certificates:
        run("openssl", "ca", "-config", config, "-revoke", certificate)
    run("openssl", "ca", "-config", config, "-gencrl", "-crldays", 1, "-out", crl)
    assert "Version 1" in run("openssl", "crl", "-in", crl, "-text")
    return crl


class Site:
    """A broker with a plain listener (`world`) and a TLS listener. With `trusted`, clients need a certificate."""

    def __init__(self, launcher, library, own, trusted=None, crl=None, settings=None, conf=()):
        self.port = reserve_port()
        settings = {"ssl.keystore.location": own} | (OPENSSL if library == "openssl" else {}) | (settings or {})
        conf = [f"listener {self.port} 127.0.0.1", f"certfile {own}", f"keyfile {own}", *conf]
        if trusted:
            settings |= {"ssl.truststore.location": trusted, "ssl.client.auth": "required"}
            conf += [f"cafile {trusted}", "require_certificate true"]
        if crl:
            settings["ssl.crl.location"] = crl
            conf.append(f"crlfile {crl}")
        self.address = f"127.0.0.1:{self.port}"
        self.world = EitherBroker(launcher, library == "mosquitto").start(settings, conf, flags=[f"--mqtt-tls={self.address}"])
        eventually(lambda: accepts(self.address), "the TLS listener")

    def connect(self, own=None, ciphers=None, version=ssl.TLSVersion.TLSv1_2):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        if ciphers:
            context.minimum_version = context.maximum_version = version
            context.set_ciphers(ciphers)
        if own:
            context.load_cert_chain(own)
        client = Raw(self.address)
        client.socket = context.wrap_socket(client.socket)
        equal(client.connect(self.world.name()), 0, "reason code of CONNACK")
        return client

    def rejects(self, *arguments, **options):
        with pytest.raises((Closed, ssl.SSLError, ConnectionError)):
            self.connect(*arguments, **options)


def await_log(world, text):
    eventually(lambda: text in world.brokers[0].log.read_text(), f"the log line {text!r}")


def echo(client, count=1, size=0):
    messages = numbered(client.client_id, count, size=size)
    client.subscribe(client.client_id, qos=1)
    client.publish(*messages)
    same(client.take(count), messages, "messages")


def exchange(command, response_bytes):
    with subprocess.Popen(list(map(str, command)), stdin=subprocess.PIPE, stdout=subprocess.PIPE) as client:
        os.write(client.stdin.fileno(), REQUEST)
        return client.stdout.read(response_bytes)


@pytest.fixture(scope="session")
def small_client(tmp_path_factory):
    source, program = Path(__file__).with_name("small_client.c"), tmp_path_factory.mktemp("mbedtls") / "client"
    with open(source) as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not os.path.exists("/usr/include/mbedtls/ssl.h"):
            apt_install("libmbedtls-dev")
    run("cc", "-std=c23", source, "-o", program, "-lmbedtls", "-lmbedx509", "-lmbedcrypto")
    return program


@each_library
@pytest.mark.parametrize("key, buffer_bytes, code", [("rsa:2048", 1024, 0), ("rsa:2048", 1024 + 29, 2), ("prime256v1", 512 + 29, 1)])
def test_mbedtls_with_a_small_buffer_gets_30_retained_messages(small_client, launcher, library, key, buffer_bytes, code):
    # The certificate fits into the buffer, but the server's whole flight does not.
    ca = issue(launcher.directory, "ca", None, CA, key)
    site = Site(launcher, library, issue(launcher.directory, "localhost", ca, HOST, key))
    site.world.connect().publish(*(Message(f"t/{number:02}", b"x" * 80, 1, retain=True) for number in range(30)))
    expected = ACKS_BYTES + 30 * 88
    response = exchange([small_client, site.port, ca, buffer_bytes, code, expected], expected)
    equal(response.count(b"x" * 80), 30, "retained messages")


@each_library
@pytest.mark.parametrize("version", ["-tls1_2", "-tls1_3"])
def test_no_record_exceeds_max_fragment_length(launcher, library, version):
    names = HOST + "".join(f",DNS:host-{number}.example" for number in range(100))
    site = Site(launcher, library, issue(launcher.directory, "localhost", None, names), settings={"ssl.max.record.bytes": 16384})
    site.world.connect().publish(Message("t", b"x" * 3000, 1, retain=True))
    trace = launcher.directory / "trace"
    response = exchange(["openssl", "s_client", "-connect", site.address, version, "-maxfraglen", 1024, "-quiet", "-no_ign_eof",
                         "-nocommands", "-msg", "-msgfile", trace], ACKS_BYTES + 3006)
    assert response.endswith(b"x" * 3000)
    lengths = [int(high + low, 16) for high, low in re.findall(r"<<< .*RecordHeader.*\n +.. .. .. (..) (..)", trace.read_text())]
    assert 1024 < max(lengths) <= 1024 + 24, lengths


@each_library
@pytest.mark.parametrize("kind", ["version 1", "self-signed", "P-521"])
def test_an_old_client_certificate_works_or_the_log_names_the_setting(launcher, library, kind):
    ca = issue(launcher.directory, "ca")
    arguments = {"version 1": [ca], "self-signed": [None, CA], "P-521": [ca, LEAF, "secp521r1"]}[kind]
    device = issue(launcher.directory, "device", *arguments)
    site = Site(launcher, library, issue(launcher.directory, "localhost", ca, HOST), arguments[0] or device)
    if library == "rustls" and kind != "self-signed":
        site.rejects(device)
        await_log(site.world, "ssl.provider=openssl")
    else:
        echo(site.connect(device))
        site.rejects()
        site.rejects(issue(launcher.directory, "stranger"))


@each_library
def test_a_trusted_device_cannot_issue_a_certificate_for_another_user(launcher, library):
    device = issue(launcher.directory, "device", None, LEAF)
    site = Site(launcher, library, issue(launcher.directory, "localhost", None, HOST), device)
    echo(site.connect(device))
    site.rejects(issue(launcher.directory, "admin", device, LEAF))


@each_library
@pytest.mark.parametrize("suite", ["AES128-SHA", "ECDHE-RSA-AES128-SHA256"])
def test_an_old_cipher_suite_works_or_the_log_names_the_setting(launcher, library, suite):
    site = Site(launcher, library, issue(launcher.directory, "localhost", None, HOST, "rsa:2048"))
    if library == "rustls":
        site.rejects(ciphers=suite)
        await_log(site.world, "ssl.provider=openssl")
    else:
        echo(site.connect(ciphers=suite), 10, 600_000)


@each_library
@pytest.mark.parametrize("extension, key", [(None, "prime256v1"), (HOST, "secp521r1")])
def test_an_old_server_certificate_works_or_the_error_names_the_setting(launcher, library, extension, key):
    own = issue(launcher.directory, "localhost", None, extension, key)
    if library == "rustls":
        assert "ssl.provider=openssl" in run(launcher.binary, "start", "--data-dir", launcher.directory / "data", "--kafka=127.0.0.1:0",
                                             "--mqtt-tls=127.0.0.1:0", f"-cssl.keystore.location={own}", code=2)
    else:
        echo(Site(launcher, library, own).connect())


@pytest.mark.filterwarnings("ignore:ssl.TLSVersion")
def test_ciphers_and_the_oldest_version_are_configurable(launcher):
    own, ciphers = issue(launcher.directory, "localhost", key="rsa:1024"), "AES128-SHA:@SECLEVEL=0"
    site = Site(launcher, "openssl", own, settings={"ssl.openssl.ciphers": ciphers})
    echo(site.connect(ciphers=ciphers))
    site.rejects(ciphers="AES256-SHA:@SECLEVEL=0")
    site.rejects(ciphers=ciphers, version=ssl.TLSVersion.TLSv1_1)
    site = Site(launcher, "openssl", own, settings={"ssl.openssl.ciphers": ciphers, "ssl.openssl.min.version": "TLSv1.1"})
    echo(site.connect(ciphers=ciphers, version=ssl.TLSVersion.TLSv1_1))


@each_library
def test_a_version_1_crl_applies(launcher, library):
    ca = issue(launcher.directory, "ca")
    own, good, stolen = (issue(launcher.directory, name, ca, HOST) for name in ("localhost", "good", "stolen"))
    site = Site(launcher, library, own, ca, revoke(ca, stolen))
    echo(site.connect(good))
    site.rejects(stolen)


def test_openssl_maps_principals_reloads_and_revokes(launcher):
    ca = issue(launcher.directory, "ca", key="secp521r1")
    own, good, stolen = (issue(launcher.directory, name, ca) for name in ("localhost", "device-1", "device-2"))
    site = Site(launcher, "openssl", own, ca, revoke(ca), {"ssl.principal.mapping.rules": "RULE:CN=(device.*)/$1/"})
    site.rejects(own)
    await_log(site.world, 'no user name for the certificate subject "CN=localhost"')
    kept, closed = site.connect(good), site.connect(stolen)

    issue(launcher.directory, "localhost", ca)
    crl = revoke(ca, stolen)
    site.world.brokers[0].send_signal(signal.SIGHUP)
    with pytest.raises((Closed, ssl.SSLError)):
        closed.next()
    echo(kept)
    assert site.connect(good).socket.getpeercert(True) != kept.socket.getpeercert(True)

    (launcher.directory / "forger").mkdir()
    revoke(issue(launcher.directory / "forger", "ca", key="secp521r1")).replace(crl)
    await_log(site.world, "has no valid signature")
    site.rejects(stolen)


@pytest.mark.parametrize("name, extension, host, failing, error, working", [
    ("127.0.0.1", LEAF, "127.0.0.1", "", "tls.provider=openssl", "tls.provider=openssl"),
    ("other", None, "localhost", "tls.provider=openssl", "hostname mismatch", "tls.verify.hostname=false"),
    ("other", None, "127.0.0.1", "tls.provider=openssl", "IP address mismatch", "tls.verify.hostname=false"),
])
def test_a_bridge_reaches_a_broker_with_an_old_certificate(launcher, name, extension, host, failing, error, working):
    ca = issue(launcher.directory, "ca")
    issue(launcher.directory, "stranger")
    issue(launcher.directory, "edge", ca, extension)
    remote = Site(launcher, "mosquitto", issue(launcher.directory, name, ca, extension), ca)
    bridges = {"good": f"ca.file=ca.pem {working}", "strict": f"ca.file=ca.pem {failing}", "untrusted": f"ca.file=stranger.pem {working}"}
    remote.world.connect().publish(*(Message(bridge, b"on", 1, retain=True) for bridge in bridges))
    world = highwater(launcher, {"mqtt.bridge.files.dir": launcher.directory, "mqtt.bridges": ",".join(
        f"{bridge} mqtts://{host}:{remote.port} in={bridge} cert.file=edge.pem {options}" for bridge, options in bridges.items())})
    await_log(world, error)
    await_log(world, "self-signed certificate in certificate chain")
    client = world.subscriber("#")
    equal({message.topic for message in client.take(1) + client.drain()}, {"good"}, "bridges that received")


@pytest.mark.parametrize("provider", ["", "tls.provider=openssl"])
def test_a_bridge_accepts_version_1_certificates_of_its_ca_and_for_its_host(launcher, provider):
    ca = issue(launcher.directory, "ca")
    issue(launcher.directory, "stranger")
    issue(launcher.directory, "edge", ca)
    remote = Site(launcher, "mosquitto", issue(launcher.directory, "localhost", ca), ca)
    bridges = {"good": ("localhost", "ca"), "misnamed": ("127.0.0.1", "ca"), "untrusted": ("localhost", "stranger")}
    remote.world.connect().publish(*(Message(bridge, b"on", 1, retain=True) for bridge in bridges))
    world = highwater(launcher, {"mqtt.bridge.files.dir": launcher.directory, "mqtt.bridges": ",".join(
        f"{bridge} mqtts://{host}:{remote.port} in={bridge} cert.file=edge.pem ca.file={trusted}.pem {provider}"
        for bridge, (host, trusted) in bridges.items())})
    for bridge in ("misnamed", "untrusted"):
        await_log(world, f"bridge {bridge} to {bridges[bridge][0]}:{remote.port}: cannot connect")
    client = world.subscriber("#")
    equal({message.topic for message in client.take(1) + client.drain()}, {"good"}, "bridges that received")


@pytest.mark.parametrize("provider", ["", "tls.provider=openssl"])
def test_a_bridge_offers_its_alpn_protocol(launcher, provider):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(issue(launcher.directory, "localhost", issue(launcher.directory, "ca", extension=CA), HOST))
    context.set_alpn_protocols(["other", "x-mqtt"])
    with context.wrap_socket(socket.create_server(("127.0.0.1", 0)), server_side=True) as server:
        server.settimeout(40)
        bridge = f"cloud mqtts://127.0.0.1:{server.getsockname()[1]} out=t ca.file=ca.pem tls.alpn=x-mqtt {provider}"
        highwater(launcher, {"mqtt.bridge.files.dir": launcher.directory, "mqtt.bridges": bridge})
        equal(server.accept()[0].selected_alpn_protocol(), "x-mqtt", "the negotiated protocol")
