"""UpdateFeatures and group configs, including those of share groups."""

from . import scenario


@scenario("unsupported")
def features_and_group_configs(ctx):
    def update(feature, level, kind=1, version=2, only=True):
        return ctx.call(
            "UpdateFeatures",
            version,
            timeoutMs=5000,
            FeatureUpdates=[{"Feature": feature, "MaxVersionLevel": level, "UpgradeType": kind}],
            ValidateOnly=only,
        )

    ctx.check("unknown feature", update("no.such.feature", 1)["ErrorCode"])
    ctx.check("above the supported level", update("transaction.version", 99)["ErrorCode"])
    ctx.check("same level", update("transaction.version", 2)["ErrorCode"])
    ctx.check("downgrade without permission", update("transaction.version", 1)["ErrorCode"])
    ctx.check_call(
        "unregister an unknown broker",
        "UnregisterBroker",
        0,
        BrokerId=77,
        select=lambda response: response["ErrorCode"],
    )
    ctx.check_call(
        "config resources: groups",
        "ListConfigResources",
        1,
        ResourceTypes=[32],
        select=lambda response: response["ErrorCode"],
    )
    ctx.check_call(
        "config resources: bad type",
        "ListConfigResources",
        1,
        ResourceTypes=[3],
        select=lambda response: response["ErrorCode"],
    )
    ctx.check_call("config resources: brokers", "ListConfigResources", 1, ResourceTypes=[4])
    response = ctx.call(
        "DescribeConfigs", 4, Resources=[{"ResourceType": 32, "ResourceName": "any-group", "ConfigurationKeys": None}]
    )["Results"][0]
    got = {x["Name"]: [x["Value"], x["ConfigSource"]] for x in response["Configs"]}
    for k in (
        "consumer.heartbeat.interval.ms",
        "consumer.session.timeout.ms",
        "share.auto.offset.reset",
        "share.isolation.level",
        "share.record.lock.duration.ms",
        "share.heartbeat.interval.ms",
        "share.session.timeout.ms",
    ):
        ctx.check(f"group key {k}", got.get(k))

    def alter_incrementally(k, v):
        return ctx.call(
            "IncrementalAlterConfigs",
            1,
            Resources=[
                {
                    "ResourceType": 32,
                    "ResourceName": "fr-group",
                    "Configs": [{"Name": k, "ConfigOperation": 0, "Value": v}],
                }
            ],
        )["Responses"][0]["ErrorCode"]

    ctx.check("set a group key", alter_incrementally("consumer.session.timeout.ms", "50000"))
    ctx.check("group key out of range", alter_incrementally("consumer.session.timeout.ms", "1"))
    ctx.check("unknown group key", alter_incrementally("no.such", "1"))
    ctx.check("share reset latest", alter_incrementally("share.auto.offset.reset", "latest"))
    ctx.check("share reset nonsense", alter_incrementally("share.auto.offset.reset", "sometimes"))
