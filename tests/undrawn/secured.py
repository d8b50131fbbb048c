"""A broker whose listeners need a login."""

from clients.cases.security import scram
from clients.cases.security.brokers import ADMIN
from harness.checks import equal
from harness.mqtt.raw import Raw
from harness.process import run


class Secured:
    """It has the users `ann` and `bob`. Commands run as the administrator."""

    def __init__(self, launcher):
        self.cluster = launcher.cluster(1, {
            "sasl.initial.users": scram.initial_users((ADMIN, "ann", "bob")),
            "listeners": "KAFKA://127.0.0.1:0", "mqtt.listeners": "MQTT://127.0.0.1:0",
            "listener.security.protocol.map": "KAFKA:SASL_PLAINTEXT,MQTT:SASL_PLAINTEXT"}, listeners=()).start()
        self.addresses = self.cluster.brokers[1].ready["listeners"]

    def command(self, line, **options):
        return run(self.cluster.binary, *line.split(), "-b", self.addresses["KAFKA"], "--user", ADMIN,
                   HIGHWATER_PASSWORD=scram.password_of(ADMIN), **options)

    def connect(self, user):
        client = Raw(self.addresses["MQTT"])
        equal(client.connect("d", clean=False, session_expiry=3600, login=(user, scram.password_of(user))), 0, "CONNACK")
        return client
