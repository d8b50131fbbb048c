"""ACLs, SASL and delegation tokens on a plaintext listener; SCRAM users and quotas."""

from . import scenario


@scenario("security")
def acls_without_authorizer(ctx):
    acl_filter = dict(
        ResourceTypeFilter=2,
        ResourceNameFilter=None,
        PatternTypeFilter=3,
        PrincipalFilter=None,
        HostFilter=None,
        Operation=1,
        PermissionType=1,
    )
    for version in (1, 2, 3):
        ctx.check_call(f"describe v{version}", "DescribeAcls", version, **acl_filter)
        ctx.check_call(
            f"create v{version}",
            "CreateAcls",
            version,
            Creations=[
                {
                    "ResourceType": 2,
                    "ResourceName": "t",
                    "ResourcePatternType": 3,
                    "Principal": "User:a",
                    "Host": "*",
                    "Operation": 3,
                    "PermissionType": 3,
                }
            ],
        )
        ctx.check_call(
            f"delete v{version}",
            "DeleteAcls",
            version,
            Filters=[
                {
                    "ResourceTypeFilter": 2,
                    "ResourceNameFilter": None,
                    "PatternTypeFilter": 3,
                    "PrincipalFilter": None,
                    "HostFilter": None,
                    "Operation": 1,
                    "PermissionType": 1,
                }
            ],
        )
    ctx.check_call("create nothing", "CreateAcls", 3, Creations=[])


@scenario("security")
def sasl_on_plaintext(ctx):
    ctx.check_call("handshake v0", "SaslHandshake", 0, connection=ctx.connect(), Mechanism="PLAIN")
    ctx.check_call("handshake v1", "SaslHandshake", 1, connection=ctx.connect(), Mechanism="SCRAM-SHA-256")
    for version in (0, 1, 2):
        ctx.check_call(
            f"authenticate v{version}", "SaslAuthenticate", version, connection=ctx.connect(), AuthBytes=b"\x00a\x00b"
        )
    connection = ctx.connect()
    connection.call("SaslHandshake", 1, {"Mechanism": "PLAIN"})
    ctx.check_call(
        "the connection stays open",
        "Metadata",
        1,
        connection=connection,
        Topics=[],
        select=lambda response: len(response["Brokers"]),
    )


@scenario("security")
def delegation_tokens(ctx):
    ctx.check_call(
        "create",
        "CreateDelegationToken",
        3,
        Renewers=[],
        MaxLifetimeMs=-1,
        select=lambda response: response["ErrorCode"],
    )
    ctx.check_call("describe", "DescribeDelegationToken", 3, Owners=None, select=lambda response: response["ErrorCode"])
    ctx.check_call(
        "renew", "RenewDelegationToken", 2, Hmac=b"x", RenewPeriodMs=-1, select=lambda response: response["ErrorCode"]
    )
    ctx.check_call(
        "expire",
        "ExpireDelegationToken",
        2,
        Hmac=b"x",
        ExpiryTimePeriodMs=-1,
        select=lambda response: response["ErrorCode"],
    )


@scenario("security")
def scram_users(ctx):
    def alter(upsertions=(), deletions=()):
        return sorted(
            [
                [x["User"], x["ErrorCode"]]
                for x in ctx.call(
                    "AlterUserScramCredentials",
                    0,
                    Upsertions=[
                        {"Name": n, "Mechanism": m, "Iterations": i, "Salt": b"salt", "SaltedPassword": b"p" * 32}
                        for n, m, i in upsertions
                    ],
                    Deletions=[{"Name": n, "Mechanism": m} for n, m in deletions],
                )["Results"]
            ]
        )

    def describe(users):
        return ctx.call("DescribeUserScramCredentials", 0, Users=users)

    ctx.check("none", describe(None))
    ctx.check("create 256", alter([("alice", 1, 4096)]))
    ctx.check("create 512", alter([("alice", 2, 8192), ("bob", 1, 16384)]))
    ctx.until(lambda: len(describe(None)["Results"]) == 2, 5)
    response = describe([{"Name": "alice"}])
    ctx.check(
        "describe one",
        [
            response["ErrorCode"],
            [
                [x["User"], x["ErrorCode"], sorted(([k["Mechanism"], k["Iterations"]] for k in x["CredentialInfos"]))]
                for x in response["Results"]
            ],
        ],
    )
    ctx.check("describe all", sorted((x["User"] for x in describe(None)["Results"])))
    ctx.check(
        "describe an unknown one", [[x["User"], x["ErrorCode"]] for x in describe([{"Name": "nobody"}])["Results"]]
    )
    ctx.check(
        "describe one twice",
        [[x["User"], x["ErrorCode"]] for x in describe([{"Name": "alice"}, {"Name": "alice"}])["Results"]],
    )
    ctx.check("iterations too few", alter([("carl", 1, 4095)]))
    ctx.check("iterations too many", alter([("carl", 1, 16385)]))
    ctx.check("unknown mechanism", alter([("carl", 7, 4096)]))
    ctx.check("empty name", alter([("", 1, 4096)]))
    ctx.check("delete what is not there", alter((), [("carl", 1)]))
    ctx.check("delete and set the same", alter([("alice", 1, 4096)], [("alice", 1)]))
    ctx.check("set twice", alter([("alice", 1, 4096), ("alice", 1, 5000)]))
    ctx.check("delete two of one user at once", alter((), [("alice", 1), ("alice", 2), ("bob", 1)]))
    ctx.check("delete one", alter((), [("alice", 1)]))
    ctx.check("delete the other", alter((), [("alice", 2)]))
    ctx.check("gone", bool(ctx.until(lambda: describe(None)["Results"] == [], 5)))


@scenario("security")
def client_quotas(ctx):

    def alter(entity, ops, version=1, only=False):
        response = ctx.call(
            "AlterClientQuotas",
            version,
            Entries=[
                {
                    "Entity": [{"EntityType": t, "EntityName": n} for t, n in entity],
                    "Ops": [{"Key": k, "Value": v or 0.0, "Remove": v is None} for k, v in ops],
                }
            ],
            ValidateOnly=only,
        )
        return [
            [x["ErrorCode"], sorted(([e["EntityType"], e["EntityName"]] for e in x["Entity"]))]
            for x in response["Entries"]
        ]

    def describe(components, strict=False, version=1):
        response = ctx.call(
            "DescribeClientQuotas",
            version,
            Components=[{"EntityType": t, "MatchType": m, "Match": v} for t, m, v in components],
            Strict=strict,
        )
        return [
            response["ErrorCode"],
            None
            if response["Entries"] is None
            else sorted(
                (
                    [
                        [[e["EntityType"], e["EntityName"] or "<default>"] for e in x["Entity"]],
                        sorted(([v["Key"], v["Value"]] for v in x["Values"])),
                    ]
                    for x in response["Entries"]
                )
            ),
        ]

    ctx.check("none", describe([]))
    ctx.check("a rate that is not whole", alter([("client-id", "cq-1")], [("producer_byte_rate", 1000.5)]))
    ctx.check("client", alter([("client-id", "cq-1")], [("producer_byte_rate", 1000.0)]))
    ctx.check("default client", alter([("client-id", None)], [("consumer_byte_rate", 2000.0)]))
    ctx.check("user and client", alter([("user", "u"), ("client-id", "cq-1")], [("request_percentage", 50.0)]))
    ctx.check("validate only", alter([("client-id", "cq-2")], [("producer_byte_rate", 1.0)], only=True))
    ctx.check("v0", alter([("user", "u0")], [("producer_byte_rate", 5.0)], 0))
    ctx.until(lambda: len(describe([])[1]) == 4, 5)
    ctx.check("all", describe([]))
    ctx.check("all v0", describe([], version=0))
    ctx.check("by exact client", describe([("client-id", 0, "cq-1")]))
    ctx.check("by exact client, strict", describe([("client-id", 0, "cq-1")], True))
    ctx.check("by default client", describe([("client-id", 1, None)]))
    ctx.check("by any client", describe([("client-id", 2, None)]))
    ctx.check("by user and client", describe([("user", 0, "u"), ("client-id", 0, "cq-1")], True))
    ctx.check("bad match type", describe([("client-id", 9, None)])[0])
    ctx.check("bad entity type requested", describe([("planet", 2, None)])[0])
    ctx.check("the same type twice", describe([("user", 2, None), ("user", 0, "u")])[0])
    ctx.check("unknown key", alter([("client-id", "cq-1")], [("no_such_rate", 1.0)]))
    ctx.check("negative", alter([("client-id", "cq-1")], [("producer_byte_rate", -1.0)]))
    ctx.check("bad entity type", alter([("planet", "x")], [("producer_byte_rate", 1.0)]))
    ctx.check("no entity", alter([], [("producer_byte_rate", 1.0)]))
    ctx.check("ip entity with a client key", alter([("ip", "127.0.0.9")], [("producer_byte_rate", 1.0)]))
    ctx.check("ip", alter([("ip", "127.0.0.9")], [("connection_creation_rate", 100.0)]))
    ctx.check("bad ip", alter([("ip", "no such host name here")], [("connection_creation_rate", 100.0)]))
    for e, k in (
        ([("client-id", "cq-1")], "producer_byte_rate"),
        ([("client-id", None)], "consumer_byte_rate"),
        ([("user", "u"), ("client-id", "cq-1")], "request_percentage"),
        ([("user", "u0")], "producer_byte_rate"),
        ([("ip", "127.0.0.9")], "connection_creation_rate"),
    ):
        alter(e, [(k, None)])
    ctx.check("all removed", ctx.until(lambda: describe([])[1] == [], 5) is not None)
    ctx.check("remove what is not there", alter([("client-id", "cq-9")], [("producer_byte_rate", None)]))
