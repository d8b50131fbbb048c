"""The secured brokers of one case, and the case registry."""

import functools

import confluent_kafka.admin as cka

from harness.broker import BrokerFailed
from harness.checks import eventually

from .. import confluent
from ..model import Case, fresh, sized
from . import scram
from .acls import Acls
from .brokers import ADMIN, start_brokers
from .identities import AUDIENCE, ISSUER, Authority, Issuer

CASES = []
TIMEOUT_S = 300
# Apache Kafka 4.3.1 rejects the SCRAM nonce of librdkafka before 2.6.1, which Debian's kcat uses.
KAFKA_CLIENTS = ("java", "confluent-kafka", "kafka-python", "kafkajs", "tools")
# The user of the Kafka clients. It may use the topics and groups that start with its name.
APP = "app"
USERS = (ADMIN, APP, "alice", "bob")
LISTENERS = {"INTERNAL": "SASL_PLAINTEXT", "EXTERNAL": "SASL_SSL", "MUTUAL": "SSL",
             "MQTT_TLS": "SASL_SSL", "MQTT_MUTUAL": "SSL", "MQTT_WSS": "SASL_SSL"}


class World:
    """Brokers with the authorizer and `LISTENERS`. Three brokers use TLS among themselves.

    With `oauth`, one broker reads the JWKS from a file and three fetch it from a URL.
    """

    def __init__(self, launcher, count, settings, oauth):
        self.binary, self.directory, self.count = launcher.binary, launcher.directory, count
        self.authority = Authority(self.directory, "trusted")
        self.ca = str(self.authority.certificate)
        own = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
               "super.users": f"User:{ADMIN}", "group.initial.rebalance.delay.ms": 0,
               "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512" + ",OAUTHBEARER" * oauth,
               "ssl.keystore.type": "PEM", "ssl.keystore.location": self.authority.issue("broker"),
               "ssl.truststore.type": "PEM", "ssl.truststore.location": self.ca,
               "ssl.principal.mapping.rules": "RULE:^CN=([^,]+).*$/$1/",
               "listener.name.mutual.ssl.client.auth": "required",
               "listener.name.mqtt_mutual.ssl.client.auth": "required",
               # A client on a busy machine may be slow to start.
               "connection.authentication.timeout.ms": 60_000}
        if count > 1:
            own["security.inter.broker.protocol"] = "SSL"
        if oauth:
            self.issuer = Issuer(self.directory)
            own |= {"sasl.oauthbearer.expected.audience": AUDIENCE, "sasl.oauthbearer.expected.issuer": ISSUER,
                    "sasl.oauthbearer.jwks.endpoint.url": self.issuer.serve() if count > 1 else f"file:{self.issuer.file}"}
        self.listeners = start_brokers(launcher, count, LISTENERS, own | settings, USERS)
        self.turn = 0
        # Kept so that no connection is closed by the garbage collector.
        self.clients = []
        self.admin = cka.AdminClient(self.settings_of(ADMIN))
        eventually(lambda: len(self.admin.list_topics(timeout=60).brokers) == self.count, "all brokers", 60)
        self.acls = Acls(self.addresses("INTERNAL"))
        self.acls.allow(APP, "ALL", f"topic:{APP}-*", f"group:{APP}-*")

    @functools.cached_property
    def untrusted(self):
        """A CA that the brokers do not know. It has the name of the trusted one, so that clients offer its certificates."""
        (self.directory / "untrusted").mkdir()
        return Authority(self.directory / "untrusted", "trusted")

    def addresses(self, listener):
        return [addresses[listener] for addresses in self.listeners.values()]

    def address(self, listener):
        """The nodes take turns, so consecutive clients use different ones."""
        self.turn += 1
        return self.addresses(listener)[self.turn % self.count]

    def settings_of(self, user, **more):
        """librdkafka's settings for the listener without TLS."""
        return {"bootstrap.servers": self.address("INTERNAL"), "security.protocol": "SASL_PLAINTEXT", "log_level": 0,
                "sasl.mechanism": "SCRAM-SHA-256", "sasl.username": user, "sasl.password": scram.password_of(user),
                **{key if key.endswith("_cb") else key.replace("_", "."): value for key, value in more.items()}}

    def create_topics(self, count, assignment=None):
        """Returns the names of new topics of `APP`. By default each node leads one partition and replicates all."""
        nodes = list(self.listeners)
        assignment = assignment or [nodes[first:] + nodes[:first] for first in range(self.count)]
        names = [fresh(APP) for _ in range(count)]
        created = self.admin.create_topics([cka.NewTopic(name, len(assignment), replica_assignment=assignment)
                                            for name in names])
        for name in names:
            confluent.result(created, name)
        return names

    def write(self, name, settings):
        """Writes a properties file and returns its path."""
        file = self.directory / name
        file.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
        return str(file)


def run(function, count, settings, oauth, launcher):
    """Runs `function` in a new `World`. The brokers must have logged no password by the time they have stopped."""
    with launcher.checking_brokers():
        function(World(launcher, count, settings, oauth))
    logs = "".join(log.read_text(errors="replace") for log in launcher.logs())
    exposed = [user for user in USERS if scram.password_of(user) in logs]
    if exposed:
        raise BrokerFailed(f"the log contains the passwords of {exposed}")


def case(client, nodes=(3,), sizes=(1, 3), settings=None, oauth=False, name=None):
    """Registers the decorated function, which takes a `World`, for each cluster size in `sizes`.

    Those that are not in `nodes` are `slow`.
    """

    def register(function):
        for count in sizes:
            CASES.append(Case(client, sized(name or function.__name__, count),
                              functools.partial(run, function, count, settings or {}, oauth), TIMEOUT_S,
                              slow=count not in nodes, highwater_only=count > 1 or client not in KAFKA_CLIENTS))
        return function

    return register
