"""Each Kafka client logs in over TLS by each of its mechanisms and moves data; bad credentials get a clear error."""

import concurrent.futures
import dataclasses
import json
import logging
import re
import time

import confluent_kafka as ck
import kafka
from kafka.net.sasl.oauth import AbstractTokenProvider

from harness.checks import equal, eventually
from harness.kafka.connection import Closed

from .. import confluent
from ..external import HERE, JVM, NODE_ENVIRONMENT, Failed, program
from . import scram
from .identities import RSA
from .session import Session
from .world import APP, case

OAUTH, CERTIFICATE = "OAUTHBEARER", "certificate"
MECHANISMS = ("PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", OAUTH, CERTIFICATE)
MODULES = {"PLAIN": "plain.PlainLoginModule", OAUTH: "oauthbearer.OAuthBearerLoginModule",
           **dict.fromkeys(scram.HASHES, "scram.ScramLoginModule")}
EVERY_MECHANISM = "every_mechanism_moves_data_and_rejects_bad_credentials"
WAIT_S = 90


@dataclasses.dataclass
class Login:
    """One attempt. `secret` is a password, a token, or the PEM file with a certificate and its key.

    A client writes a record to each partition of `topic` and reads them as a member of the group of that name.
    """

    mechanism: str
    is_valid: bool
    secret: str
    bootstrap: str
    ca: str
    topic: str
    partitions: int
    user: str = APP


def logins(world, mechanisms, validities=(True, False)):
    def secret(mechanism, is_valid):
        if mechanism == CERTIFICATE:
            return str(world.authority.issue(APP, RSA) if is_valid else world.untrusted.issue(APP))
        if mechanism == OAUTH:
            return world.issuer.token(APP, forged=not is_valid)
        return scram.password_of(APP) if is_valid else "wrong"

    topics = world.create_topics(len(mechanisms))
    return [Login(mechanism, is_valid, secret(mechanism, is_valid),
                  world.address("MUTUAL" if mechanism == CERTIFICATE else "EXTERNAL"), world.ca, topic, world.count)
            for mechanism, topic in zip(mechanisms, topics) for is_valid in validities]


def check(attempts, outcomes, sasl_error, tls_error):
    """An outcome is `ok` or an error message, which must match the pattern for its kind of login."""
    wrong = []
    for login, outcome in zip(attempts, outcomes, strict=True):
        pattern = "^ok$" if login.is_valid else tls_error if login.mechanism == CERTIFICATE else sasl_error
        if not re.search(pattern, outcome):
            wrong.append(f"{'valid' if login.is_valid else 'invalid'} {login.mechanism}: {outcome[:300]}")
    assert not wrong, "; ".join(wrong)


def each(attempts, round_trip):
    """Runs `round_trip`, which returns the values that it read, for all logins at once; returns the outcomes."""

    def outcome(login):
        try:
            equal(sorted(round_trip(login)), values(login), "values")
            return "ok"
        except (ck.KafkaException, kafka.errors.KafkaError, Failed, AssertionError) as error:
            return f"{type(error).__name__}: {error}"

    with concurrent.futures.ThreadPoolExecutor(len(attempts)) as pool:
        return list(pool.map(outcome, attempts))


def values(login):
    return [b"%d" % partition for partition in range(login.partitions)]


# Java

def java_settings(login):
    settings = {"bootstrap.servers": login.bootstrap, "ssl.truststore.type": "PEM", "ssl.truststore.location": login.ca}
    if login.mechanism == CERTIFICATE:
        return settings | {"security.protocol": "SSL", "ssl.keystore.type": "PEM", "ssl.keystore.location": login.secret}
    options = "" if login.mechanism == OAUTH else f' username="{login.user}" password="{login.secret}"'
    return settings | {"security.protocol": "SASL_SSL", "sasl.mechanism": login.mechanism, "sasl.jaas.config":
                       f"org.apache.kafka.common.security.{MODULES[login.mechanism]} required{options};"}


def java(world, action, attempts):
    """Runs all logins in one JVM; returns the outcomes."""
    arguments, urls = [], []
    for number, login in enumerate(attempts):
        settings = java_settings(login)
        if login.mechanism == OAUTH:
            (world.directory / f"token-{number}").write_text(login.secret)
            urls.append(f"file:{world.directory}/token-{number}")
            settings |= {"sasl.oauthbearer.token.endpoint.url": urls[-1], "sasl.login.callback.handler.class":
                         "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler"}
        arguments += [world.write(f"java-{number}.properties", settings), login.topic]
    allowed = f"-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={','.join(urls)}"
    return program([*JVM, allowed, "Logins", action, *arguments], timeout_s=2 * WAIT_S).splitlines()


@case("java", oauth=True, name=EVERY_MECHANISM)
def java_logins(world):
    attempts = logins(world, MECHANISMS)
    check(attempts, java(world, "round-trip", attempts), "SaslAuthenticationException", "SslAuthenticationException")


# librdkafka

def librdkafka_settings(login):
    settings = {"bootstrap.servers": login.bootstrap, "ssl.ca.location": login.ca}
    if login.mechanism == CERTIFICATE:
        return settings | {"security.protocol": "SSL", "ssl.certificate.location": login.secret,
                           "ssl.key.location": login.secret}
    settings |= {"security.protocol": "SASL_SSL", "sasl.mechanism": login.mechanism}
    if login.mechanism == OAUTH:
        return settings | {"oauth_cb": lambda _: (login.secret, time.time() + 3000)}
    return settings | {"sasl.username": login.user, "sasl.password": login.secret}


def confluent_round_trip(login):
    errors, delivered, read = [], [], []
    settings = librdkafka_settings(login) | {"log_level": 0}
    producer = ck.Producer(settings | {"error_cb": errors.append})
    for partition, value in enumerate(values(login)):
        producer.produce(login.topic, value, partition=partition, on_delivery=lambda error, _: delivered.append(error))

    def rejections():
        return [error for error in errors if error.code() == ck.KafkaError._AUTHENTICATION or "alert" in error.str()]

    eventually(lambda: not producer.flush(0.1) or rejections(), "a delivery or a rejection", WAIT_S, 0)
    if rejections():
        producer.purge()
        producer.flush(0)
        raise ck.KafkaException(rejections()[0])
    equal(list(map(str, delivered)), ["None"] * login.partitions, "delivery errors")
    consumer = ck.Consumer(settings | {"group.id": login.topic, "auto.offset.reset": "earliest"})
    consumer.subscribe([login.topic])

    def has_all():
        read.extend(one.value() for one in consumer.consume(10, 0.1) if confluent.checked(one))
        return len(read) >= login.partitions

    eventually(has_all, "the records", WAIT_S, 0)
    consumer.close()
    return read


@case("confluent-kafka", nodes=(1, 3), oauth=True, name=EVERY_MECHANISM)
def confluent_logins(world):
    attempts = logins(world, MECHANISMS)
    check(attempts, each(attempts, confluent_round_trip), "SASL authentication error", "alert")


@case("confluent-kafka", nodes=(1,), sizes=(1,), oauth=True)
def an_unsigned_token_is_rejected(world):
    errors = []
    producer = ck.Producer({"bootstrap.servers": world.address("EXTERNAL"), "ssl.ca.location": world.ca,
                            "security.protocol": "SASL_SSL", "sasl.mechanism": OAUTH, "log_level": 0,
                            "enable.sasl.oauthbearer.unsecure.jwt": True, "sasl.oauthbearer.config": f"principal={APP}",
                            "error_cb": errors.append})
    eventually(lambda: producer.poll(0.1) and errors, "an error")
    equal(errors[0].code(), ck.KafkaError._AUTHENTICATION, f"the code of {errors[0]}")


def kcat(settings, *arguments, **more):
    return program(["kcat", *(f"-X{key}={value}" for key, value in settings.items()), *arguments], **more)


def kcat_round_trip(login):
    settings = librdkafka_settings(login)
    if not login.is_valid:
        kcat(settings, "-L", "-m", "5")
    for partition, value in enumerate(values(login)):
        kcat(settings, "-P", "-t", login.topic, "-p", str(partition), stdin=value)
    return kcat(settings | {"auto.offset.reset": "earliest"}, "-q", "-c", str(login.partitions), "-G", login.topic,
                login.topic, binary=True).split()


@case("kcat", name=EVERY_MECHANISM)
def kcat_logins(world):
    # kcat can only make unsigned tokens.
    attempts = logins(world, [mechanism for mechanism in MECHANISMS if mechanism != OAUTH])
    check(attempts, each(attempts, kcat_round_trip), "SASL authentication error", "alert")


# kafka-python

class Token(AbstractTokenProvider):
    def __init__(self, text):
        self.text = text

    def token(self):
        return self.text


def kafka_python_round_trip(login):
    settings = {"bootstrap_servers": login.bootstrap, "ssl_cafile": login.ca,
                "bootstrap_timeout_ms": 1000 * (WAIT_S if login.is_valid else 4)}
    if login.mechanism == CERTIFICATE:
        settings |= {"security_protocol": "SSL", "ssl_certfile": login.secret, "ssl_keyfile": login.secret}
    else:
        settings |= {"security_protocol": "SASL_SSL", "sasl_mechanism": login.mechanism}
        settings |= {"sasl_oauth_token_provider": Token(login.secret)} if login.mechanism == OAUTH else \
            {"sasl_plain_username": login.user, "sasl_plain_password": login.secret}
    producer = kafka.KafkaProducer(**settings)
    for partition, value in enumerate(values(login)):
        producer.send(login.topic, value, partition=partition).get(WAIT_S)
    producer.close()
    consumer = kafka.KafkaConsumer(login.topic, group_id=login.topic, auto_offset_reset="earliest",
                                   consumer_timeout_ms=WAIT_S * 1000, **settings)
    read = [record.value for _, record in zip(range(login.partitions), consumer)]
    consumer.close()
    return read


@case("kafka-python", oauth=True, name=EVERY_MECHANISM)
def kafka_python_logins(world):
    attempts = logins(world, MECHANISMS)
    # kafka-python reports every failed login as a timeout, also with Apache Kafka.
    check(attempts, each(attempts, kafka_python_round_trip), "Unable to bootstrap", "Unable to bootstrap")


# kafkajs

@case("kafkajs", oauth=True, name=EVERY_MECHANISM)
def kafkajs_logins(world):
    attempts = logins(world, MECHANISMS)
    printed = program(["node", HERE / "js/security/logins.js"], timeout_s=2 * WAIT_S, environment=NODE_ENVIRONMENT,
                      stdin=json.dumps([dataclasses.asdict(login) for login in attempts]).encode())
    # kafkajs takes the challenge that rejects a token for a success, and fails on its next request.
    check(attempts, json.loads(printed), "SASLAuthenticationError|current SASL state", "alert|EPIPE|ECONNRESET")


# Re-authentication (KIP-368)

SHORT_SESSIONS = {"connections.max.reauth.ms": 2000}


@case("java", nodes=(), settings=SHORT_SESSIONS, oauth=True)
def a_producer_authenticates_again_on_its_connection(world):
    attempts = logins(world, MECHANISMS[:-1], [True])
    equal(java(world, "reauthenticate", attempts), ["ok"] * len(attempts), "outcomes")


class States(logging.Handler):
    """Collects the connection states of each librdkafka broker thread from the debug log."""

    def __init__(self):
        super().__init__()
        self.by_thread = {}

    def emit(self, record):
        if found := re.search(r"\[thrd:(.*?)\].* changed state \w+ -> (\w+)", record.getMessage()):
            self.by_thread[found[1]] = f"{self.by_thread.get(found[1], '')} {found[2]}"

    def reauthentications(self):
        return sum(len(re.findall(r"REAUTH(?: AUTH\w+| APIVERSION_QUERY)+ UP", one)) for one in self.by_thread.values())


@case("confluent-kafka", nodes=(1,), settings=SHORT_SESSIONS, oauth=True)
def a_producer_authenticates_again_and_a_client_that_does_not_is_disconnected(world):
    def produce(login):
        logger, states, errors = logging.Logger(login.mechanism), States(), []
        logger.addHandler(states)
        producer = ck.Producer(librdkafka_settings(login) | {"debug": "broker", "logger": logger})

        def is_done():
            is_last = states.reauthentications() >= 2
            producer.produce(login.topic, b"", partition=0, on_delivery=lambda error, _: errors.append(error))
            producer.flush(WAIT_S)
            return is_last

        eventually(is_done, "two re-authentications", WAIT_S)
        equal(set(map(str, errors)), {"None"}, "delivery errors")
        return values(login)

    expired = Session(world.address("INTERNAL"), APP)
    attempts = logins(world, MECHANISMS[:-1], [True])
    equal(each(attempts, produce), ["ok"] * len(attempts), "outcomes")
    try:
        raise AssertionError(f"a response after the session's end: {expired.call('Metadata', 1, Topics=[])}")
    except Closed:
        pass


# Listeners

@case("confluent-kafka", sizes=(3,), settings={
    "advertised.listeners": "INTERNAL://127.0.0.1:0,EXTERNAL://localhost:0,MUTUAL://127.0.0.1:0"})
def each_listener_advertises_its_own_brokers_and_coordinators(world):
    login, = logins(world, ["PLAIN"], [True])
    equal(each([login], confluent_round_trip), ["ok"], "outcome")
    for listener, host, settings in (("INTERNAL", "127.0.0.1", world.settings_of(APP)),
                                     ("EXTERNAL", "localhost", librdkafka_settings(login) | {"log_level": 0})):
        admin = ck.admin.AdminClient(settings)
        want = {node: (host, int(addresses[listener].split(":")[1]))
                for node, addresses in world.listeners.items()}
        equal({one.id: (one.host, one.port) for one in admin.list_topics(timeout=WAIT_S).brokers.values()}, want,
              f"Metadata on {listener}")
        equal({one.id: (one.host, one.port) for one in admin.describe_cluster().result(WAIT_S).nodes}, want,
              f"the cluster on {listener}")
        coordinator = confluent.result(admin.describe_consumer_groups([login.topic]), login.topic).coordinator
        equal((coordinator.host, coordinator.port), want[coordinator.id], f"the coordinator on {listener}")
