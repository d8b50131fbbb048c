"""Creates and deletes ACLs with hand-written requests, because no client library knows MQTT's resource type."""

from .. import wire
from ..model import equal, eventually, fresh
from . import scram
from .brokers import ADMIN

SASL_HANDSHAKE, DESCRIBE_ACLS, CREATE_ACLS, DELETE_ACLS, SASL_AUTHENTICATE = 17, 29, 30, 31, 36
TYPES = {"topic": 2, "group": 3, "mqtt": 64}
OPERATIONS = {"ALL": 2, "READ": 3, "WRITE": 4}
LITERAL, PREFIXED, DENY, ALLOW = 3, 4, 2, 3


def binding(permission, user, operation, resource):
    """An ACL, or the filter that matches only it. `resource` is `TYPE:NAME` or `TYPE:PREFIX*`."""
    kind, name = resource.split(":", 1)
    pattern = PREFIXED if name.endswith("*") and name != "*" else LITERAL
    return (bytes([TYPES[kind]]) + wire.string(name[:-1] if pattern == PREFIXED else name) + bytes([pattern])
            + wire.string(f"User:{user}") + wire.string("*") + bytes([OPERATIONS[operation], permission]))


class Acls:
    """Each change returns once every broker has applied it. `addresses` are SASL_PLAINTEXT listeners."""

    def __init__(self, addresses):
        self.addresses = addresses

    def allow(self, user, operation, *resources):
        self.change(CREATE_ACLS, [binding(ALLOW, user, operation, resource) for resource in resources])

    def deny(self, user, operation, *resources):
        self.change(CREATE_ACLS, [binding(DENY, user, operation, resource) for resource in resources])

    def revoke(self, user, operation, resource, permission=ALLOW):
        self.change(DELETE_ACLS, [binding(permission, user, operation, resource)])

    def await_metadata(self):
        """Waits until every broker has applied all earlier changes of the metadata, which it does in order."""
        self.allow("absent", "READ", f"topic:{fresh('marker')}")

    def change(self, api, bindings):
        _throttle, _count, code = self.ask(self.addresses[0], api, wire.array(bindings)).take("iih")
        equal(code, 0, "error code of the first ACL")
        for address in self.addresses:
            eventually(lambda: self.exists(address, bindings[-1]) == (api == CREATE_ACLS),
                       f"{address} applies {bindings[-1]}", pause_s=0.01)

    def exists(self, address, one):
        response = self.ask(address, DESCRIBE_ACLS, one)
        equal((response.take("ih")[1], response.string()), (0, ""), "error of DescribeAcls")
        return bool(response.take("i"))

    def ask(self, address, api, body):
        """Uses a new connection, because sessions are short in some cases."""
        with logged_in(address, ADMIN) as connection:
            return wire.Fields(connection.ask(api, 1, body))


def logged_in(address, user):
    """A `wire.Connection` that has logged in with SCRAM."""
    connection, exchange = wire.Connection(address, 40), scram.Exchange("SCRAM-SHA-256", user)
    equal(connection.ask(SASL_HANDSHAKE, 1, wire.string(exchange.mechanism))[:2], bytes(2), "error of SaslHandshake")

    def authenticate(token):
        response = wire.Fields(connection.ask(SASL_AUTHENTICATE, 1, wire.data(token)))
        equal((response.take("h"), response.string()), (0, ""), "error of SaslAuthenticate")
        return response.take(f"{response.take('i')}s")

    exchange.verify(authenticate(exchange.final(authenticate(exchange.first))))
    return connection
