"""UpdateFeatures and group configs, including those of share groups."""

from . import scenario


@scenario("single")
def update_features(ctx):
    def update(feature, level, **more):
        return {"Feature": feature, "MaxVersionLevel": level, **more}

    def codes(response):
        return [response["ErrorCode"], sorted([it["Feature"], it["ErrorCode"]] for it in response.get("Results", []))]

    same = update("transaction.version", 2)
    for label, versions, updates in (
        ("no update", (0, 1, 2), []),
        ("same level", (0, 1, 2), [same, update("group.version", 1)]),
        ("unknown feature", (0, 1, 2), [update("no.such.feature", 1)]),
        ("unknown feature disabled", (1, 2), [update("no.such.feature", 0, UpgradeType=2)]),
        ("above the supported level", (1, 2), [update("transaction.version", 99)]),
        ("negative level", (1, 2), [update("transaction.version", -1)]),
        ("downgrade without permission", (0, 1, 2), [update("transaction.version", 1)]),
        ("unknown upgrade type", (1, 2), [same | {"UpgradeType": 9}]),
        ("one of two is invalid", (1, 2), [same, update("group.version", 99)]),
    ):
        for version in versions:
            ctx.check_call(f"v{version} {label}", "UpdateFeatures", version, FeatureUpdates=updates, select=codes)


@scenario("single")
def features_and_group_configs(ctx):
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
        "share.delivery.count.limit",
        "share.partition.max.record.locks",
        "share.renew.acknowledge.enable",
        "share.assignment.interval.ms",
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
    for key, values in {
        "share.auto.offset.reset": ("none", "by_duration:PT1H", "by_duration:1h", "by_duration:-PT1H"),
        "share.isolation.level": ("read_committed", "serializable"),
        "share.record.lock.duration.ms": (14999, 15000, 60000, 60001),
        "share.delivery.count.limit": (1, 2, 10, 11),
        "share.partition.max.record.locks": (99, 100, 4000, 4001),
        "share.heartbeat.interval.ms": (4999, 15000, 15001),
        "share.session.timeout.ms": (44999, 60000, 60001),
    }.items():
        ctx.check(f"values of {key}", {value: alter_incrementally(key, str(value)) for value in values})
