"""Creates and deletes ACLs with raw requests, because no client library knows MQTT's resource type."""

from harness.checks import equal, eventually

from ..model import fresh
from .brokers import ADMIN
from .session import Session

TYPES = {"topic": 2, "group": 3, "transaction": 5, "mqtt": 64}
OPERATIONS = {"ALL": 2, "READ": 3, "WRITE": 4, "CREATE": 5}
LITERAL, PREFIXED, DENY, ALLOW = 3, 4, 2, 3


def binding(permission, user, operation, resource):
    """An element of CreateAcls. `resource` is `TYPE:NAME` or `TYPE:PREFIX*`."""
    kind, name = resource.split(":", 1)
    pattern = PREFIXED if name.endswith("*") and name != "*" else LITERAL
    return {"ResourceType": TYPES[kind], "ResourceName": name[:-1] if pattern == PREFIXED else name,
            "ResourcePatternType": pattern, "Principal": f"User:{user}", "Host": "*", "Operation": OPERATIONS[operation],
            "PermissionType": permission}


def filter_of(acl):
    """The filter that matches only `acl`. Its fields have other names, in the same order."""
    return dict(zip(("ResourceTypeFilter", "ResourceNameFilter", "PatternTypeFilter", "PrincipalFilter", "HostFilter",
                     "Operation", "PermissionType"), acl.values()))


class Acls:
    """Each change returns once every broker has applied it. `addresses` are SASL_PLAINTEXT listeners."""

    def __init__(self, addresses):
        self.addresses = addresses

    def allow(self, user, operation, *resources):
        self.create([binding(ALLOW, user, operation, resource) for resource in resources])

    def deny(self, user, operation, *resources):
        self.create([binding(DENY, user, operation, resource) for resource in resources])

    def revoke(self, user, operation, resource, permission=ALLOW):
        acl = binding(permission, user, operation, resource)
        response = call(self.addresses[0], "DeleteAcls", Filters=[filter_of(acl)])
        equal(response["FilterResults"][0]["ErrorCode"], 0, "error code of DeleteAcls")
        [result] = response["FilterResults"]
        equal({it["ErrorMessage"] for it in [result, *result["MatchingAcls"]]}, {None}, "messages of DeleteAcls")
        self.await_acl(acl, False)

    def await_metadata(self):
        """Waits until every broker has applied all earlier changes of the metadata, which it does in order."""
        self.allow("absent", "READ", f"topic:{fresh('marker')}")

    def create(self, acls):
        equal(call(self.addresses[0], "CreateAcls", Creations=acls)["Results"][0]["ErrorCode"], 0, "error code of the first ACL")
        self.await_acl(acls[-1], True)

    def await_acl(self, acl, is_present):
        def exists(address):
            response = call(address, "DescribeAcls", **filter_of(acl))
            equal((response["ErrorCode"], response["ErrorMessage"] or ""), (0, ""), "error of DescribeAcls")
            return bool(response["Resources"])

        for address in self.addresses:
            eventually(lambda: exists(address) == is_present, f"{address} applies {acl}", pause_s=0.01)


def call(address, api, **body):
    """Uses a new connection, because sessions are short in some cases."""
    with Session(address, ADMIN) as session:
        return session.call(api, 1, **body)
