"""Wrong settings of the store get a clear error, credentials come from each source, and no secret is shown."""

import http.server
import json
import subprocess
import threading
import urllib.request

from harness.checks import eventually
from harness.ports import accepts, reserve_port
from harness.process import ENVIRONMENT, run
from harness.seaweedfs import KEY_ID, KEY_SETTINGS, KEY_VARIABLES, SECRET, URL, SeaweedFs

from .history import SMALL, History, cli

STORE, ENDPOINT = "remote.storage.url", "remote.storage.s3.endpoint"
ID_SETTING, SECRET_SETTING = KEY_SETTINGS


def expect_no_secret(text, where):
    assert KEY_ID not in text and SECRET not in text, f"{where} shows a secret: {text:.2000}"


def attempt(*command, **variables):
    """Runs a command without this machine's AWS variables. Returns whether it succeeded, and its output."""
    inherited = {name: value for name, value in ENVIRONMENT.items() if not name.upper().startswith(("AWS_", "HTTP", "ALL_PROXY"))}
    done = subprocess.run(command, env=inherited | variables, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                          errors="replace", timeout=60, check=False)
    expect_no_secret(done.stdout, command[1])
    print(done.stdout[:400])
    return done.returncode == 0, done.stdout


def expect_failure(outcome, reason):
    assert not outcome[0] and reason in outcome[1], f"expected a failure with {reason!r}, got {outcome}"


def test_wrong_settings_are_rejected_with_their_reason_and_no_secret_is_shown(launcher):
    store, binary = SeaweedFs(launcher), launcher.binary
    nodes = launcher.cluster(1, {"audit.topic.enable": "true"}, listeners=("kafka", "http"), flags=["--log-level=debug"]).start()
    broker = nodes.brokers[1]

    def configure(changes):
        settings = [f"{key}={value}" for key, value in (store.settings | changes).items() if value]
        return attempt(binary, "config", "set", *settings, "-b", nodes.bootstrap)

    for changes, reason in [
        ({ID_SETTING: f"{KEY_ID}2"}, "the credentials are wrong"),
        ({SECRET_SETTING: f"{SECRET}2"}, "the credentials are wrong"),
        ({SECRET_SETTING: None}, "set both"),
        ({STORE: "s3://missing"}, "the bucket does not exist"),
        ({STORE: "bucket"}, "s3://BUCKET"),
        ({STORE: f"s3://{KEY_ID}:{SECRET}@bucket"}, "give credentials in"),
        ({STORE: f"file://{launcher.directory}/missing"}, "mount its volume"),
        ({STORE: f"file://{broker.data}"}, "inside the data directory"),
        ({ENDPOINT: store.endpoint.replace("//", f"//{KEY_ID}:{SECRET}@")}, "give credentials in"),
        ({ENDPOINT: f"http://127.0.0.1:{reserve_port()}"}, "Connection refused"),
    ]:
        expect_failure(configure(changes), reason)
    with_password, unused = f"s3://{KEY_ID}:{SECRET}@bucket", launcher.directory / "unused"
    for command in (["start", "--data-dir", unused, f"-c{STORE}={with_password}"], ["restore", with_password, "--data-dir", unused],
                    ["backup", "list", "--url", with_password]):
        expect_failure(attempt(binary, *command), "give credentials in")

    assert configure({})[0]
    history = History(nodes).create(SMALL)
    history.produce(1)
    for command in (["backup", "create"], ["backup", "list"], ["config", "get"], ["doctor"], ["cluster", "status"]):
        assert attempt(binary, *command, "-b", nodes.bootstrap)[0], command
    resources = [{"ResourceType": 4, "ResourceName": name, "ConfigurationKeys": None} for name in ("", "1")]
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    shown = {path: direct.open(f"http://{broker.addresses['http']}/{path}").read().decode()
             for path in ("metrics", "health", "api/cluster", "api/topic?name=history")}
    shown["DescribeConfigs"] = str(history.call("DescribeConfigs", 2, Resources=resources, IncludeSynonyms=True))
    nodes.stop()
    shown["the audit topic"] = "".join(it.read_text("latin-1") for it in broker.data.glob("__audit_log-*/*.msg"))
    shown["the log"] = broker.log.read_text()
    shown["the dump"] = run(binary, "log", "dump", broker.data, "--records")
    for where in ("DescribeConfigs", "the log", "the audit topic"):
        assert SECRET_SETTING in shown[where], f"{where} does not have the setting at all"
    run(binary, "export", "--data-dir", broker.data, "--kafka-log-dir", unused, "--force")
    shown |= {path: path.read_text("latin-1") for path in unused.rglob("*") if path.is_file()}
    shown |= {key: store.get(key).decode("latin-1") for key in store.sizes()}
    for where, text in shown.items():
        expect_no_secret(text, where)


class Roles(http.server.BaseHTTPRequestHandler):
    """The instance metadata service, and STS. SeaweedFS accepts only an empty session token with a static key."""

    CREDENTIALS = {"AccessKeyId": KEY_ID, "SecretAccessKey": SECRET, "Token": "", "SessionToken": "", "Expiration": "2099-01-01T00:00:00Z"}

    def do_PUT(self):
        self.respond("session")

    def do_GET(self):
        self.respond(json.dumps(self.CREDENTIALS) if self.path.endswith("/role") else "role")

    def do_POST(self):
        body = "".join(f"<{name}>{value}</{name}>" for name, value in self.CREDENTIALS.items())
        for name in ("Credentials", "AssumeRoleWithWebIdentityResult", "AssumeRoleWithWebIdentityResponse"):
            body = f"<{name}>{body}</{name}>"
        self.respond(body)

    def respond(self, body):
        self.wfile.write(f"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())


def test_credentials_come_from_variables_and_roles_and_https_needs_a_trusted_certificate(launcher):
    certificate, key, token = (str(launcher.directory / name) for name in ("certificate.pem", "key.pem", "token"))
    run("openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", "/CN=store", "-addext", "subjectAltName=IP:127.0.0.1",
        "-addext", "basicConstraints=CA:false", "-keyout", key, "-out", certificate)
    port, closed = reserve_port(), f"http://127.0.0.1:{reserve_port()}"
    store = SeaweedFs(launcher, f"-s3.port.https={port}", f"-s3.cert.file={certificate}", f"-s3.key.file={key}")
    eventually(lambda: accepts(f"127.0.0.1:{port}"), "the HTTPS listener")
    server = http.server.HTTPServer(("127.0.0.1", 0), Roles)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    roles, https = f"http://127.0.0.1:{server.server_port}", f"https://127.0.0.1:{port}"
    (launcher.directory / "token").write_text(KEY_ID)

    nodes = launcher.cluster(1, {STORE: URL, ENDPOINT: https})
    nodes.brokers[1].variables = KEY_VARIABLES | {"SSL_CERT_FILE": certificate, "NO_PROXY": "127.0.0.1"}
    History(nodes.start()).create().produce(50)
    cli(nodes, "backup", "create")

    def verify(**variables):
        defaults = {"AWS_ENDPOINT_URL": store.endpoint, "AWS_METADATA_ENDPOINT": closed}
        return attempt(launcher.binary, "backup", "verify", "--url", URL, **defaults | variables)

    web_identity = {"AWS_WEB_IDENTITY_TOKEN_FILE": token, "AWS_ROLE_ARN": "role"}
    assert verify(AWS_METADATA_ENDPOINT=roles)[0]
    assert verify(**web_identity, AWS_ENDPOINT_URL_STS=roles)[0]
    expect_failure(verify(), "found no credentials")
    expect_failure(verify(**web_identity, AWS_ENDPOINT_URL_STS=closed), "found no credentials")
    expect_failure(verify(AWS_ACCESS_KEY_ID=KEY_ID), "set both")
    expect_failure(verify(**KEY_VARIABLES, AWS_ENDPOINT_URL=store.endpoint.replace("http", "https")), "does not use TLS")
    for roots in ({}, {"SSL_CERT_FILE": "/nonexistent", "SSL_CERT_DIR": "/nonexistent"}):
        expect_failure(verify(**KEY_VARIABLES, **roots, AWS_ENDPOINT_URL=https), "certificate is not trusted")
