"""A Kafka connection that sends any request, given as a dictionary with the field names of Kafka's schemas."""

import socket

import kafka_protocol

from .. import wire
from ..security import scram

NO_ID = kafka_protocol.ZERO_UUID
MECHANISM = "SCRAM-SHA-256"


class LoginFailed(Exception):
    """SaslAuthenticate returned an error."""


class Session(wire.Connection):
    """Logs in as `user`, if one is given. `source` is the client's IP address."""

    def __init__(self, address, user=None, source="127.0.0.1"):
        host, port = address.rsplit(":", 1)
        self.socket = socket.create_connection((host, int(port)), 60, (source, 0))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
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

    def post(self, api, version, **body):
        """Sends a request without reading a response."""
        self.send(kafka_protocol.request(api, version, 1, "acls", body))

    def call(self, api, version, **body):
        """Returns the response; raises `wire.Closed` if the broker closes the connection instead."""
        self.post(api, version, **body)
        return self.response(api, version)

    def response(self, api, version):
        return kafka_protocol.response(api, version, self.exactly(int.from_bytes(self.exactly(4), "big")))[1]
