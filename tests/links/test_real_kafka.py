"""What Apache Kafka does differently: OAuth, old certificates, forgotten producers and SCRAM users."""

import base64
import http.server
import json
import re
import threading
import time
import urllib.parse
import urllib.request

import pytest

from clients.cases.security.identities import AUDIENCE, ISSUER, Issuer, openssl
from harness import apache_kafka, wan
from harness.checks import equal, eventually
from harness.ports import reserve_ports
from harness.process import run

from .secured_kafka import AUTHORIZER, USER, SecuredKafka, read_topic

OAUTH = "org.apache.kafka.common.security.oauthbearer"
TOKEN_SECONDS = 5
SECRET = "the-client-secret"


def serve_tokens(issuer):
    """A token endpoint for the client `site`. Returns its URL."""

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            form = urllib.parse.parse_qs(self.rfile.read(int(self.headers["Content-Length"])).decode())
            is_known = self.headers["Authorization"] == f"Basic {base64.b64encode(f'site:{SECRET}'.encode()).decode()}"
            is_valid = is_known and form == {"grant_type": ["client_credentials"], "scope": ["kafka push"]}
            body = {"access_token": issuer.token("site", seconds=TOKEN_SECONDS), "expires_in": TOKEN_SECONDS}
            self.send_response(200 if is_valid else 401)
            self.end_headers()
            self.wfile.write(json.dumps(body if is_valid else {"error": "invalid_client"}).encode())

        def log_message(self, *_):
            pass

    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return f"http://127.0.0.1:{server.server_port}/token"


def version_1_certificates(directory):
    """Writes a CA, and the keystores of a broker and a client, as Confluent's script does with OpenSSL 3.0."""
    ca, ca_key = directory / "ca.pem", directory / "ca.key"
    openssl("req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=ca", "-keyout", ca_key, "-out", ca)
    for name in ("localhost", "client"):
        key, request = directory / f"{name}.pem", directory / f"{name}.csr"
        openssl("req", "-newkey", "rsa:2048", "-nodes", "-subj", f"/CN={name}", "-keyout", key, "-out", request)
        key.write_text(key.read_text() + openssl("x509", "-req", "-in", request, "-CA", ca, "-CAkey", ca_key))
    return ca, directory / "localhost.pem", directory / "client.pem"


def values(node, topic):
    return [record.value().decode() for record in read_topic(node.bootstrap, topic)[0][0]]


def test_links_log_in_with_oauth_over_old_certificates_and_renew_their_tokens(launcher):
    directory, (port, controller, secure) = launcher.directory, reserve_ports(3)
    issuer, (ca, keystore, identity), token_file = Issuer(directory), version_1_certificates(directory), directory / "token"
    listeners = f"PLAINTEXT://127.0.0.1:{port},SASL_SSL://localhost:{secure}"
    kafka = launcher.add(apache_kafka.Node(directory / "kafka", {
        "listeners": f"{listeners},CONTROLLER://127.0.0.1:{controller}", "advertised.listeners": listeners,
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_SSL:SASL_SSL",
        "ssl.keystore.type": "PEM", "ssl.keystore.location": keystore, "ssl.truststore.type": "PEM", "ssl.truststore.location": ca,
        "listener.name.sasl_ssl.ssl.client.auth": "required", "sasl.enabled.mechanisms": "OAUTHBEARER",
        "listener.name.sasl_ssl.oauthbearer.sasl.jaas.config": f"{OAUTH}.OAuthBearerLoginModule required;",
        "listener.name.sasl_ssl.oauthbearer.sasl.server.callback.handler.class": f"{OAUTH}.OAuthBearerValidatorCallbackHandler",
        "sasl.oauthbearer.jwks.endpoint.url": issuer.file.as_uri(), "sasl.oauthbearer.expected.audience": AUDIENCE,
        "sasl.oauthbearer.expected.issuer": ISSUER, "sasl.oauthbearer.clock.skew.seconds": 0, "connections.max.reauth.ms": 3_600_000,
        **apache_kafka.SMALL_INTERNAL_TOPICS}, [(port, controller)],
        jvm_flags=(*apache_kafka.TEST_JVM_FLAGS, f"-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={issuer.file.as_uri()}")))
    kafka.spawn()
    site, endpoint = launcher.cluster(1, {"link.token.files": token_file}).start(), serve_tokens(issuer)
    kafka.await_start()

    def add(name, url, secret=SECRET, **options):
        properties = directory / f"{name}.properties"
        properties.write_text(
            f"security.protocol=SASL_SSL\nssl.enabled.protocols=TLSv1.3\nssl.truststore.location={ca}\nssl.keystore.location={identity}\n"
            f"sasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.token.endpoint.url={url}\nsasl.jaas.config={OAUTH}.OAuthBearerLoginModule "
            f'required clientId="site" clientSecret="{secret}" scope="kafka push" extension_site="7";\n')
        return run(launcher.binary, "link", "add", name, "--to", f"localhost:{secure}", "--topics", "t", "--prefix", f"{name}.",
                   "--client-config", properties, "-b", site.bootstrap, **options)

    assert "invalid_client" in add("wrong", endpoint, "another", code=1)
    assert "link.token.files" in add("other", ca.as_uri(), code=1)
    assert "only for loopback" in add("exposed", "http://idp.invalid/token", code=2)
    token_file.write_text(issuer.token("site", forged=True))
    assert "rejected the login" in add("forged", token_file.as_uri(), code=1)
    names = {"endpoint": endpoint, "file": token_file.as_uri()}
    run(launcher.binary, "topic", "create", *(f"{name}.t" for name in names), "--partitions", 1, "-b", kafka.bootstrap)
    token_file.write_text(issuer.token("site", seconds=2 * TOKEN_SECONDS) + "\n")
    for name, url in names.items():
        add(name, url)
    for count in (1, 2):
        run(launcher.binary, "produce", "t", "-p", 0, "-b", site.bootstrap, input="v\n")
        for name in names:
            eventually(lambda name=name, count=count: values(kafka, f"{name}.t") == ["v"] * count, f"record {count} with the {name}", 30, 0.5)
        token_file.write_text(issuer.token("site"))
        if count == 1:
            # The connections are idle while their sessions expire.
            time.sleep(2 * TOKEN_SECONDS + 1)
    log = site.brokers[1].log.read_text()
    assert SECRET not in log + run(launcher.binary, "link", "status", "endpoint", "-b", site.bootstrap)
    assert not re.search("(WARN|ERROR).*(login|token|lost the connection)", log), log


@pytest.mark.parametrize("may_read", [True, False])
def test_an_old_batch_without_a_response_arrives_once_or_is_counted_after_a_restart_of_kafka(launcher, may_read):
    kafka = SecuredKafka(launcher, {"producer.id.expiration.check.interval.ms": 500})
    kafka.create_topic("t", 1)
    kafka.allow("TOPIC", "t", "WRITE", *["READ"] * may_read)
    site = launcher.cluster(listeners=("kafka", "http")).start()

    def produce(numbers):
        timestamp = int(time.time() - 2 * 86_400) * 1_000
        lines = "".join(json.dumps({"value": str(number), "timestamp": timestamp}) + "\n" for number in numbers)
        run(launcher.binary, "produce", "t", "-p", 0, "-i", "jsonl", "-b", site.bootstrap, input=lines)

    produce([0])
    run(launcher.binary, "link", "add", "hq", "--to", kafka.address, "--topics", "t", "--compression", "none",
        "--client-config", kafka.properties, "-b", site.bootstrap)
    eventually(lambda: values(kafka, "t") == ["0"], "the first record", 60, 0.2)
    wan.command(kafka.wan, "lose_response")
    produce(range(1, 21))
    eventually(lambda: len(values(kafka, "t")) == 21, "the batch without a response", 30, 0.2)
    kafka.kill_and_restart()
    time.sleep(1)
    kafka.heal()
    produce([21])
    arrived = eventually(lambda: "21" in (found := values(kafka, "t")) and found, "the last record", 90, 0.5)
    with urllib.request.urlopen(f"http://{site.brokers[1].addresses['http']}/metrics") as response:
        count = re.search(r"link_possibly_repeated_records_total\{.*\} (\d+)", response.read().decode())[1]
    equal((len(arrived), int(count)), (22, 0) if may_read else (42, 20), "the records in Kafka, and the possible repeats")


def test_user_set_and_delete_work_against_kafka(launcher):
    kafka, password = SecuredKafka(launcher), launcher.directory / "password"
    password.write_text("secret")

    def user(*arguments):
        return run(launcher.binary, "user", *arguments, "-b", kafka.bootstrap)

    user("set", "ann", "--new-password-file", password)
    eventually(lambda: re.search(r"ann +SCRAM-SHA-256,SCRAM-SHA-512", user("list")), "both credentials")
    # The link's user has one mechanism.
    for name in ("ann", USER):
        user("delete", name)
    eventually(lambda: "SCRAM" not in user("list"), "no users")


def test_the_dump_of_kafka_is_applied_once_its_passwords_are_set(launcher):
    kafka, file = SecuredKafka(launcher), launcher.directory / "cluster.toml"
    kafka.create_topic("shop.orders", 3, {"retention.ms": "3600000", "cleanup.policy": "compact"})
    kafka.allow("topic", "shop.orders", "read", "write")
    run(launcher.binary, "quota", "set", f"user:{USER}", "--produce", "1MiB", "-b", kafka.bootstrap)
    run(launcher.binary, "group", "alter", "jobs", "-c", "share.auto.offset.reset=earliest", "-b", kafka.bootstrap)
    eventually(lambda: "[groups.jobs]" in run(launcher.binary, "dump", "-b", kafka.bootstrap), "the last change")
    dumped = run(launcher.binary, "dump", "-b", kafka.bootstrap)
    for line in ("partitions = 3", '"retention.ms" = "1h"', f"[users.{USER}]", 'allow = ["read", "write"]', '"1MiB/s"'):
        assert line in dumped, dumped

    broker = launcher.cluster(1, AUTHORIZER).start().brokers[1]
    apply = launcher.binary, "apply", "-f", file, "-b", broker.bootstrap
    file.write_text(dumped)
    assert "no such secret" in run(*apply, code=2)
    file.write_text(dumped.replace("password = {}", 'password = { env = "SECRET" }'))
    run(*apply, SECRET="secret")
    file.write_text(dumped)
    assert run(*apply, "--prune", "--dry-run") == "no differences\n"
