"""The secured brokers of one case, and the case registry."""

import dataclasses
import functools
import shutil
import signal
import tempfile
from pathlib import Path

import confluent_kafka.admin as cka

from .. import confluent
from ..model import Case, eventually, fresh
from . import scram
from .acls import Acls
from .brokers import ADMIN, brokers_of
from .identities import AUDIENCE, ISSUER, Authority, Issuer

CASES, SLOW_CASES = [], []
TIMEOUT_S = 300
# The user of the Kafka clients. It may use the topics and groups that start with its name.
APP = "app"
USERS = (ADMIN, APP, "alice", "bob")
LISTENERS = {"INTERNAL": "SASL_PLAINTEXT", "EXTERNAL": "SASL_SSL", "MUTUAL": "SSL",
             "MQTT_TLS": "SASL_SSL", "MQTT_MUTUAL": "SSL", "MQTT_WSS": "SASL_SSL"}


class World:
    """Brokers with the authorizer and `LISTENERS`. Three brokers use TLS among themselves.

    With `oauth`, one broker reads the JWKS from a file and three fetch it from a URL.
    """

    def __init__(self, binary, directory, count, settings, oauth):
        self.binary, self.directory, self.count = binary, directory, count
        self.authority = Authority(directory, "trusted")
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
            self.issuer = Issuer(directory)
            own |= {"sasl.oauthbearer.expected.audience": AUDIENCE, "sasl.oauthbearer.expected.issuer": ISSUER,
                    "sasl.oauthbearer.jwks.endpoint.url": self.issuer.serve() if count > 1 else f"file:{self.issuer.file}"}
        self.brokers = brokers_of(binary, directory, count, LISTENERS, own | settings, USERS)
        self.turn = 0
        # Kept so that no connection is closed by the garbage collector.
        self.clients = []

    def start(self):
        self.brokers.start()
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
        return [addresses[listener] for addresses in self.brokers.addresses.values()]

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
        nodes = list(self.brokers.addresses)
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


@dataclasses.dataclass
class Run:
    """Runs `function` in a new `World`. The brokers must stop cleanly and must have logged no password."""

    function: object
    count: int
    settings: dict
    oauth: bool

    def __call__(self, binary):
        signal.signal(signal.SIGALRM, time_out)
        signal.alarm(TIMEOUT_S)
        directory = Path(tempfile.mkdtemp(prefix="highwater-security-"))
        world = World(binary, directory, self.count, self.settings, self.oauth)
        try:
            world.start()
            self.function(world)
        except Exception as error:
            raise AssertionError(f"{type(error).__name__}: {error} [data and logs: {directory}]"
                                 ).with_traceback(error.__traceback__) from None
        finally:
            failures = world.brokers.stop()
        failures += [f"the log contains the password of {user}" for user in USERS
                     if scram.password_of(user) in world.brokers.logs()]
        assert not failures, f"{failures} [data and logs: {directory}]"
        shutil.rmtree(directory, ignore_errors=True)


def time_out(*_):
    raise AssertionError(f"no result within {TIMEOUT_S} s")


def case(client, nodes=(3,), sizes=(1, 3), settings=None, oauth=False, name=None):
    """Registers the decorated function, which takes a `World`, for each cluster size in `sizes`.

    Those that are not in `nodes` run only with `--slow`.
    """

    def register(function):
        for count in sizes:
            claim = f"{name or function.__name__}[{count} node{'s' * (count > 1)}]"
            run = Run(function, count, settings or {}, oauth)
            (CASES if count in nodes else SLOW_CASES).append(Case(client, claim, run, TIMEOUT_S + 60))
        return function

    return register
