"""A Kafka connection that logs in with SCRAM. The fields of a request are keyword arguments."""

from harness.kafka.connection import Connection

from . import scram

MECHANISM = "SCRAM-SHA-256"


class LoginFailed(Exception):
    """SaslAuthenticate returned an error."""


class Session(Connection):
    """Logs in as `user`, if one is given. `source` is the client's IP address."""

    def __init__(self, address, user=None, source="127.0.0.1"):
        super().__init__(address, 60, source)
        if user:
            self.log_in(user)

    def log_in(self, user, password=None):
        exchange = scram.Exchange(MECHANISM, user, password)
        code = self.call("SaslHandshake", 1, Mechanism=MECHANISM)["ErrorCode"]
        if code:
            raise LoginFailed(code)
        exchange.verify(self.authenticate(exchange.final(self.authenticate(exchange.first))))

    def authenticate(self, token):
        response = self.call("SaslAuthenticate", 2, AuthBytes=token)
        if response["ErrorCode"]:
            raise LoginFailed(response["ErrorCode"])
        return response["AuthBytes"]

    def call(self, api, version, **body):
        return super().call(api, version, body)
