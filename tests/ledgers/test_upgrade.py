"""Under the Kafka and MQTT ledgers, three nodes are upgraded, rolled back, upgraded again and finalized.

By default both releases are the binary under test, and the new one also supports the next cluster level, which only tests
have (ADR 45). With `--previous`, that binary is the old release and the binary under test is the new one. The nodes then
get the next level in one more rolling restart, so that there is always a level to finalize.
"""

import json
import re
import time

import confluent_kafka as ck
import pytest

from harness.apache_kafka import run_tool
from harness.checks import equal, eventually
from harness.kafka.connection import Connection
from harness.process import run

from .book import Book, check_commits
from .copier import NAME as COPIER, Copier
from .load import Load, fetch_commits, read_all
from .mqtt_load import MqttLoad
from .test_cluster import SETTINGS
from .test_single_node import summary, verify

pytestmark = pytest.mark.highwater_only

RECORDS_PER_S = 20  # of each producer
WAIT_S = 120
# The node that is upgraded first.
CANARY = 3
GROUPS = {"members": "classic", "kip-848": "consumer"}
SHARE_APIS = {76, 77, 78, 79, 90, 91, 92}
# The group setting that needs the next level.
GATED_SETTING = "testing.next.level.label"
INVALID_CONFIG = 40
COORDINATOR_TOPICS = ("__consumer_offsets", "__transaction_state", "__mqtt_sessions")
UPGRADE_SETTINGS = SETTINGS | {
    "offsets.topic.num.partitions": 1, "transaction.state.log.num.partitions": 1, "mqtt.sessions.topic.num.partitions": 1,
    "group.consumer.heartbeat.interval.ms": 500, "group.consumer.min.heartbeat.interval.ms": 500,
    "log.cleaner.backoff.ms": 200, "log.segment.compression.delay.ms": 0, "auto.leader.rebalance.enable": "false"}
# What compaction leaves of the records 0 to 99 with ten keys.
COMPACTED = {("compacted", 0): [(number, str(number)) for number in range(90, 100)]}


def upgrade_command(nodes, *arguments):
    return nodes.command("cluster", "upgrade", *arguments, "-b", nodes.bootstrap)


def level_max(binary):
    return json.loads(run(binary, "version", "-o", "json"))["level_max"]


def support_up_to(level):
    return f"-ctesting.cluster.level.max={level}"


def contents(directory, pattern):
    return {path: path.read_bytes() for path in directory.glob(pattern) if path.is_file()}


class Operator:
    """Starts three nodes with the old release. `old`, `new` and `next` are (binary, flags, highest level)."""

    def __init__(self, launcher, previous):
        released = level_max(launcher.binary)
        self.level, self.target = level_max(previous or launcher.binary), released + 1
        self.old = previous or launcher.binary, [], self.level
        self.next = launcher.binary, [support_up_to(self.target)], self.target
        self.new = (launcher.binary, [], released) if previous else self.next
        self.nodes = launcher.cluster(3, UPGRADE_SETTINGS, faults=True, listeners=("kafka", "mqtt"))
        self.arguments = {node: broker.arguments[1:] for node, broker in self.nodes.brokers.items()}
        for node in self.nodes.brokers:
            self.install(node, *self.old[:2])
        self.nodes.start().await_whole()
        self.expect_level(self.level)
        print(f"old: {self.old}\nnew: {self.new}")

    def install(self, node, binary, flags):
        self.nodes.brokers[node].arguments = [binary, *self.arguments[node], *flags]

    def start(self, node, release):
        binary, flags, highest = release
        self.install(node, binary, flags)
        self.nodes.start(node).await_whole(WAIT_S)
        equal(self.status()["nodes"][node - 1]["level_max"], highest, f"the highest level of node {node}")

    def restart(self, node, release):
        self.nodes.stop(node)
        self.start(node, release)

    def status(self):
        return upgrade_command(self.nodes, "status")

    def run(self, command, **options):
        return run(self.nodes.binary, *command.split(), "-b", self.nodes.bootstrap, **options)

    def call(self, node, api, version, **body):
        with Connection(self.nodes.brokers[node].bootstrap) as connection:
            return connection.call(api, version, body)

    def expect_level(self, level):
        for node in self.nodes.brokers:
            response = self.call(node, "ApiVersions", 3, ClientSoftwareName="test", ClientSoftwareVersion="1")
            levels = {it["Name"]: it["MaxVersionLevel"] for it in response["FinalizedFeatures"]}
            equal(levels["highwater.version"], level, f"the level of node {node}")
            share = SHARE_APIS & {it["ApiKey"] for it in response["ApiKeys"]}, levels.get("share.version")
            equal(share, (SHARE_APIS, 2), f"the share APIs and share.version of node {node}")

    def set_gated_setting(self):
        """Returns the error code and the message."""
        change = {"Name": GATED_SETTING, "ConfigOperation": 0, "Value": "next"}
        group = {"ResourceType": 32, "ResourceName": "labelled", "Configs": [change]}
        [result] = self.call(CANARY, "IncrementalAlterConfigs", 1, Resources=[group])["Responses"]
        return result["ErrorCode"], result["ErrorMessage"]

    def expect_gated_setting_rejected(self):
        code, message = self.set_gated_setting()
        assert code == INVALID_CONFIG and f"needs cluster level {self.target}" in message, (code, message)

    def move_to_canary(self, *topics):
        """Makes it the leader of partition 0 of each topic."""
        def is_moved(topic):
            partitions = self.call(CANARY, "Metadata", 9, Topics=[{"Name": topic}])["Topics"][0]["Partitions"]
            if any((it["PartitionIndex"], it["LeaderId"]) == (0, CANARY) for it in partitions):
                return True
            try:
                self.run(f"cluster transfer-leader {topic}:0 --to {CANARY}")
            except AssertionError as error:
                # On a busy machine, the controller or the ISR may change meanwhile.
                print(error, flush=True)
            return False

        for topic in topics:
            eventually(lambda: is_moved(topic), f"node {CANARY} as the leader of {topic}", WAIT_S)


class Workload:
    """Both ledgers, with a group of each protocol and a transactional copier."""

    def __init__(self, nodes):
        self.book, self.began = Book(), time.monotonic()
        self.load = Load(nodes.bootstrap, self.book, RECORDS_PER_S, replicas=3, is_paced=True)
        self.load.start()
        self.load.spawn(self.load.consume, "kip-848", 0, "consumer")
        self.copier = Copier(self.load)
        self.mqtt = MqttLoad(self.load, nodes.brokers)
        self.mqtt.start(fails_over=True)

    def counts(self):
        return {"records": len(self.book.acked), "transactions": self.copier.commit_count, "QoS 2": len(self.mqtt.book.received),
                **{group: self.book.committed(group, "fsync", 0) for group in GROUPS}}

    def await_progress(self, step):
        """Every kind of client must complete more than the one operation that may have been in flight."""
        for _ in range(2):
            for name, count in self.counts().items():
                eventually(lambda: self.book.faults or self.counts()[name] > count, f"progress of {name} ({step})", WAIT_S, 0.02)
        equal(self.book.faults, [], "failed clients")
        print(f"{time.monotonic() - self.began:.0f} s: {step}: {self.counts()}", flush=True)

    def verify(self):
        before = self.book.copy()
        fetched = fetch_commits(self.load.bootstrap, GROUPS)
        check_commits(before, self.book.copy(), fetched)
        return verify(self.load.bootstrap, self.book, self.mqtt)[0]


def make_canary_controller(operator):
    """A controller that shuts down hands over to one of the other two nodes."""
    def is_controller():
        controller = operator.nodes.await_whole()["controller"]
        if controller != CANARY:
            operator.restart(controller, operator.old)
        return controller == CANARY

    eventually(is_controller, f"node {CANARY} as the controller", WAIT_S)


def make_canary_coordinator(operator):
    def group_types():
        return {it["GroupId"]: it["GroupType"].lower() for it in operator.call(CANARY, "ListGroups", 5)["Groups"]}

    def transactional_ids():
        return [it["TransactionalId"] for it in operator.call(CANARY, "ListTransactions", 0)["TransactionStates"]]

    operator.move_to_canary(*COORDINATOR_TOPICS)
    eventually(lambda: GROUPS.items() <= group_types().items() and COPIER in transactional_ids(), "loaded coordinators")


def force_roll_and_packing(operator):
    """Returns the canary's packed segments of a partition of the ledger."""
    def packed():
        segments = contents(operator.nodes.brokers[CANARY].data, "small-segments-0/*.msg")
        return {path: data for path, data in segments.items() if data.startswith(b"HWPACKED")}

    before = packed()
    operator.move_to_canary("small-segments")
    operator.run("topic alter small-segments -c segment.ms=1000 -c segment.compression=zstd")
    eventually(lambda: packed().keys() - before.keys(), "a segment that is sealed and packed", WAIT_S)
    operator.run("topic alter small-segments --delete segment.ms")
    return packed()


def force_compaction(operator):
    operator.run("topic create compacted -p 1 -c cleanup.policy=compact -c max.compaction.lag.ms=200")
    operator.move_to_canary("compacted")
    producer = ck.Producer({"bootstrap.servers": operator.nodes.bootstrap, "enable.idempotence": True})
    for number in range(100):
        producer.produce("compacted", str(number), str(number % 10))
    equal(producer.flush(WAIT_S), 0, "unsent records")
    eventually(lambda: read_all(operator.nodes.bootstrap, COMPACTED) == COMPACTED, "the compacted log", WAIT_S)


def grow_raft_log(broker, quota_count):
    """Sets and removes quotas with long names. Each adds 2 kB to the Raft log, and nothing to the metadata."""
    with Connection(broker.bootstrap) as connection:
        for removes in (False, True):
            entries = [{"Entity": [{"EntityType": "client-id", "EntityName": f"{number:01000}"}],
                        "Ops": [{"Key": "producer_byte_rate", "Value": 1e6, "Remove": removes}]} for number in range(quota_count)]
            results = connection.call("AlterClientQuotas", 1, {"Entries": entries}, timeout=WAIT_S)["Entries"]
            equal({it["ErrorCode"] for it in results}, {0}, "the errors of AlterClientQuotas")


def force_raft_snapshot(operator):
    """Grows the Raft log until the canary starts a Raft log file, which begins with a snapshot."""
    def newest():
        return max(operator.nodes.brokers[CANARY].data.glob("quorum/*.raft"))

    def fill():
        grow_raft_log(operator.nodes.brokers[CANARY], 200)
        return newest() > before

    before = newest()
    eventually(fill, "a Raft snapshot", WAIT_S, 0)


def upgrade_and_roll_back_one(operator, workload):
    operator.restart(CANARY, operator.new)
    make_canary_controller(operator)
    make_canary_coordinator(operator)
    # The old command line works with a new broker.
    status = run(operator.old[0], "cluster", "upgrade", "status", "-b", operator.nodes.brokers[CANARY].bootstrap)
    if operator.new[2] > operator.level:
        assert "cannot be finalized" in status, status
        assert "broker 1 supports at most" in operator.run("cluster upgrade finalize --yes", code=1)
    else:
        assert "No node supports a higher one" in status, status
    if operator.new == operator.next:
        operator.expect_gated_setting_rejected()
    packed = force_roll_and_packing(operator)
    force_compaction(operator)
    force_raft_snapshot(operator)
    workload.await_progress("one node upgraded")

    operator.nodes.kill(CANARY)
    operator.start(CANARY, operator.old)
    make_canary_coordinator(operator)
    operator.move_to_canary("small-segments", "compacted")
    workload.await_progress("killed and rolled back")
    workload.verify()
    equal(read_all(operator.nodes.bootstrap, COMPACTED), COMPACTED, "the compacted log")
    # Replication would hide it if the old release had discarded what it cannot read.
    equal([path for path, data in packed.items() if path.read_bytes() != data], [], "replaced segments")


def expect_old_release_rejected(operator):
    broker = operator.nodes.brokers[CANARY]
    operator.nodes.kill(CANARY)
    operator.install(CANARY, *operator.old[:2])
    before = contents(broker.data, "**/*")
    for command in (broker.command(), [operator.old[0], "log", "verify", broker.data]):
        assert f"the cluster level is {operator.target}" in run(*command, code=1, timeout_s=WAIT_S)
    changed = {path.name for path, _ in before.items() ^ contents(broker.data, "**/*").items()}
    equal(changed - {"LOCK"}, set(), "the files that the old release changed")
    operator.start(CANARY, operator.next)


@pytest.mark.alone
def test_nothing_is_lost_or_duplicated_across_upgrades_and_rollbacks(launcher, pytestconfig):
    operator = Operator(launcher, pytestconfig.option.previous)
    nodes, workload = operator.nodes, Workload(operator.nodes)
    workload.await_progress("the old release")
    upgrade_and_roll_back_one(operator, workload)
    steps = [("upgraded", operator.new), ("rolled back", operator.old), ("upgraded again", operator.new)]
    if operator.new != operator.next:
        steps.append(("support the next level", operator.next))
    for step, release in steps:
        for node in nodes.brokers:
            operator.restart(node, release)
            if node == 2:
                workload.await_progress(f"two nodes {step}")
        operator.expect_level(operator.level)
        equal(operator.status()["can_finalize"], release[2] > operator.level, "can_finalize")
    operator.expect_gated_setting_rejected()
    equal(upgrade_command(nodes, "finalize", "--yes"), {"before": operator.level, "after": operator.target, "dry_run": False}, "the result")
    operator.expect_level(operator.target)
    code, message = operator.set_gated_setting()
    equal(code, 0, f"the error of setting {GATED_SETTING} ({message})")
    expect_old_release_rejected(operator)
    workload.await_progress("finalized")
    workload.load.stop()
    workload.copier.verify(workload.verify())
    print(summary(workload.load, workload.mqtt))


def test_a_single_node_waits_until_kafkas_tool_finalizes(launcher):
    nodes = launcher.cluster(faults=True)
    broker, level = nodes.brokers[1], level_max(nodes.binary)
    nodes.start()

    def finalize(*flags, code=0):
        return run(nodes.binary, "cluster", "upgrade", "finalize", *flags, "-b", nodes.bootstrap, code=code)

    def features(*arguments, code=0):
        return run_tool("org.apache.kafka.tools.FeatureCommand", "--bootstrap-server", nodes.bootstrap, *arguments, code=code)

    nodes.stop()
    assert "not finalized" not in broker.log.read_text()
    broker.arguments.append(support_up_to(level + 1))
    nodes.start()
    eventually(lambda: "not finalized" in broker.log.read_text(), "the reminder in the banner")
    assert "cannot be undone" in finalize(code=2), "it needs a confirmation"
    assert "would raise" in finalize("--dry-run")
    assert re.search(rf"highwater\.version.*SupportedMaxVersion: {level + 1}\s+FinalizedVersionLevel: {level}\s", features("describe"))
    features("upgrade", "--feature", f"highwater.version={level + 1}")
    features("downgrade", "--unsafe", "--feature", f"highwater.version={level}", code=1)
    assert f"already {level + 1}" in finalize()
    assert "cannot be lowered" in finalize("--level", level, code=1)
