"""Moves data from Apache Kafka to Highwater and back, and reads it with Kafka's Java consumer.

Import: the healthy data directories of tests/data/kafka-logs are imported and served.
Export: these imports and a workload that was produced to Highwater are loaded into a real Kafka with their restore.sh.
"""

import csv
import re
import shutil

import pytest

from harness import apache_kafka
from harness.checks import equal, eventually, same
from harness.process import WAIT_S, apt_install, run

from .cases import LEVELS, SHARE_GROUP, produce_workload, recorded_case, unpack
from .processes import HERE, TOOLS, UNCHANGING, Driver, Highwater

WORKLOAD_SETTINGS = {"log.cleaner.backoff.ms": 100, "offsets.topic.num.partitions": 2, "transaction.state.log.num.partitions": 2}
# What DumpLogSegments prints for a wrong index, an invalid batch or trailing bytes.
COMPLAINT = re.compile(r"Mismatch|Out of order|not found in the log|isvalid: false|invalid bytes|Exception", re.I)


def export(binary, data_dirs, target):
    run(binary, "export", *(f"--data-dir={one}" for one in data_dirs), "--kafka-log-dir", target)
    return target


def import_case(launcher, driver, name):
    """Imports and serves a recorded case. Returns its export, which is taken before a broker has opened it."""
    binary, directory = launcher.binary, launcher.directory
    expected, data = recorded_case(name), directory / f"{name}-imported"
    run(binary, "import", "--kafka-log-dir", unpack(name, directory / name), "--data-dir", data)
    exported = export(binary, [data], directory / f"{name}-exported")
    with Highwater(launcher, data, UNCHANGING) as broker:
        expected.check(driver, broker.address, are_aborted=False)
        expected.check_lookups(driver, broker.address)
        expected.check_offsets(driver, broker.address, field_count=5)
    return exported, expected


def export_workload(launcher, driver, node_count):
    data = launcher.directory / "workload"
    settings = WORKLOAD_SETTINGS | ({"default.replication.factor": 3} if node_count > 1 else {})
    with Highwater(launcher, data, settings, node_count) as broker:
        expected = produce_workload(driver, broker)
    driver("close")
    data_dirs = [meta.parent for meta in data.rglob("highwater.meta")]
    return export(launcher.binary, data_dirs, launcher.directory / "workload-exported"), expected


def check_files(driver, exported):
    """Kafka's DumpLogSegments accepts every file."""
    suffixes = (".log", ".index", ".timeindex", ".txnindex", ".snapshot")
    files = [str(file) for file in sorted(exported.glob("*/*")) if file.suffix in suffixes]
    output = driver.tool("org.apache.kafka.tools.DumpLogSegments", "--files", ",".join(files))
    equal(output.count("Dumping "), len(files), f"{exported.name}: the files that DumpLogSegments has read")
    complaints = [line for line in output.splitlines() if COMPLAINT.search(line)]
    assert not complaints, f"{exported.name}: DumpLogSegments: {complaints[:5]}"


def restore(driver, kafka, exports):
    """Runs the steps of restore.sh, and each of them also at the wrong time."""
    def step(exported, *arguments, code=0):
        return run(exported / "restore.sh", *arguments, code=code, KAFKA_HOME=str(driver.home))

    bootstrap, first = ("--bootstrap-server", kafka.bootstrap), exports[0][0]
    kafka.await_start()
    for exported, _ in exports:
        step(exported, "create-topics", *bootstrap)
    assert "delete it" in step(first, "create-topics", *bootstrap, code=1), "create-topics accepted an existing topic"
    # A broker creates the directories of a topic after the controller has responded.
    driver("read", bootstrap=kafka.bootstrap, partitions=[one.name for it, _ in exports for one in it.glob("*-*/")
                                                        if one.is_dir()])
    assert "is running" in step(first, "install", kafka.data, code=1), "install did not reject a running broker"
    assert "does not serve" in step(first, "finish", *bootstrap, code=1), "finish did not notice empty partitions"
    kafka.stop()
    for exported, _ in exports:
        step(exported, "install", kafka.data)
    assert "has records" in step(first, "install", kafka.data, code=1), "install did not protect existing records"
    kafka.spawn()
    for exported, _ in exports:
        check_files(driver, exported)
    kafka.await_start()
    for exported, expected in exports:
        expected.check(driver, kafka.bootstrap, are_aborted=True)
        expected.check_lookups(driver, kafka.bootstrap)
        assert "Exception" not in step(exported, "finish", *bootstrap), "finish printed a stack trace"
        expected.check_offsets(driver, kafka.bootstrap, field_count=3)
    check_repeated_finish(driver, step, exports, bootstrap)
    check_share_group(driver, kafka.bootstrap)
    described = driver.tool("org.apache.kafka.tools.TopicCommand", "--describe", "--topic", "codecs|table", *bootstrap)
    for setting in ("retention.ms=2592000000", "cleanup.policy=compact", "compression.type=zstd"):
        assert setting in described, f"no topic in Kafka has {setting}:\n{described}"


def check_share_group(driver, address):
    """The share group of the workload has its start offset and its settings."""
    offsets = driver.tool(TOOLS["kafka-share-groups"], "--describe", "--offsets", "--group", SHARE_GROUP, "--bootstrap-server", address)
    assert re.search(r"stamped +0 +30\b", offsets), offsets
    settings = driver.tool(TOOLS["kafka-configs"], "--describe", "--group", SHARE_GROUP, "--bootstrap-server", address)
    assert "share.isolation.level=read_committed" in settings, settings


def check_repeated_finish(driver, step, exports, bootstrap):
    """The last step can be repeated, but not once a group has committed another offset."""
    exported = max((it for it, _ in exports), key=lambda it: (it / "groups.txt").read_text().count("\n"))
    step(exported, "finish", *bootstrap)
    group, topic, partition, _ = next(csv.reader((exported / "group-offsets.csv").read_text().splitlines()))
    driver.tool("org.apache.kafka.tools.consumer.group.ConsumerGroupCommand", "--reset-offsets", "--execute", "--to-earliest",
                "--group", group, "--topic", f"{topic}:{partition}", *bootstrap)
    assert f"in Kafka: {group}." in step(exported, "finish", *bootstrap, code=1), "finish reset a group that has committed"


def check_appends(driver, kafka, exports):
    """An idempotent producer, an aborted and a committed transaction each append one record to each partition."""
    ends = {partition: end for _, it in exports for partition, end in it.ends_after_aborts.items()}
    records = [[partition, "new key", "new value"] for partition in ends]
    for producer, fields, skip in (("new", {}, 0), ("new-txn", {"end": "abort"}, 1), ("new-txn", {"end": "commit"}, 3)):
        offsets = driver("produce", bootstrap=kafka.bootstrap, producer=producer, records=records, **fields)
        equal(list(zip(ends, offsets)), [(partition, end + skip) for partition, end in ends.items()], "appended offsets")
    driver("close")

    def read(level):
        view = driver("read", bootstrap=kafka.bootstrap, isolation=level, partitions=list(ends))
        return all(view[partition]["end"] == end + 5 for partition, end in ends.items()) and view

    for level, deltas in zip(LEVELS, ([0, 1, 3], [0, 3])):
        for partition, found in eventually(lambda: read(level), "the commit markers", WAIT_S).items():
            new = [record[0] - ends[partition] for record in found["records"] if record[0] >= ends[partition]]
            equal(new, deltas, f"{partition}, {level}: the appended records")
    refusal = run(exports[0][0] / "restore.sh", "finish", "--bootstrap-server", kafka.bootstrap, code=1, KAFKA_HOME=str(driver.home))
    assert "already written" in refusal, "finish did not notice that the logs have grown"


def check_recovery(driver, kafka, exports):
    """After kill -9 and the loss of its checkpoint, Kafka rebuilds the same transaction indexes and serves the same."""
    partitions = [partition for _, expected in exports for partition in expected.starts]

    def views():
        return [driver("read", bootstrap=kafka.bootstrap, isolation=level, partitions=partitions) for level in LEVELS]

    before = views()
    kafka.kill()
    (kafka.data / "recovery-point-offset-checkpoint").unlink()
    written = [file for exported, _ in exports for file in exported.glob("*/*.txnindex")]
    assert written, "no export has a transaction index"
    for file in written:
        (kafka.data / file.parent.name / file.name).unlink()
    kafka.spawn()
    kafka.await_start()
    assert views() == before, "Kafka serves other records after its recovery"
    for file in written:
        equal((kafka.data / file.parent.name / file.name).read_bytes(), file.read_bytes(), f"the rebuilt {file}")

    kafka.stop()
    kafka.spawn("--override", "log.cleaner.enable=true", "--override", "log.cleaner.backoff.ms=200")
    kafka.await_start()
    checkpoint = kafka.data / "cleaner-offset-checkpoint"
    eventually(lambda: "\ntable 0 " in checkpoint.read_text(), "Kafka's log cleaner", WAIT_S)
    after = driver("read", bootstrap=kafka.bootstrap, isolation="read_committed", partitions=["table-0"])["table-0"]
    newest = [{record[3]: record[4] for record in view["records"] if record[4]} for view in (after, before[1]["table-0"])]
    equal(*newest, "the values after Kafka's compaction")


def check_import_of_peer(launcher, driver, kafka, exports):
    """The data directory of the installed version of Kafka is imported with its records, group offsets and topic settings."""
    partitions = [partition for _, expected in exports for partition in expected.starts]
    groups = sorted({offset[0] for _, expected in exports for offset in expected.offsets})

    def views(address):
        records = [driver("read", bootstrap=address, isolation=level, partitions=partitions) for level in LEVELS]
        return [*records, *sorted(driver("offsets", bootstrap=address, groups=groups))]

    before, data = views(kafka.bootstrap), launcher.directory / "peer-imported"
    kafka.stop()
    run(launcher.binary, "import", "--kafka-log-dir", kafka.data, "--data-dir", data)
    with Highwater(launcher, data, UNCHANGING) as broker:
        same(views(broker.address), before, "the imported records and group offsets")
        assert "zstd" in broker.command("topic", "describe", "table"), "a topic setting is missing"
        check_share_group(driver, broker.address)


def check_mirror_maker(launcher, driver, kafka, workload):
    """The configuration of docs/users/migration.md copies the committed records of a topic, and its group's offset."""
    page = (HERE.parent.parent / "docs/users/migration.md").read_text()
    settings = re.search(r"```properties\n(clusters = .*?)```", page, re.S)[1]
    settings += "sync.group.offsets.interval.seconds = 5\nemit.checkpoints.interval.seconds = 5\noffset.lag.max = 0\n"
    for topic in ("", "checkpoints.topic.", "heartbeats.topic.", "offset-syncs.topic.", "config.storage.", "offset.storage.", "status.storage."):
        settings += f"{topic}replication.factor = 1\n"
    with Highwater(launcher, launcher.directory / "mirrored", WORKLOAD_SETTINGS) as broker:
        settings = settings.replace("kafka-1:9092", kafka.bootstrap).replace("highwater-1:9092", broker.address)
        # Service loading spares the scan of every class at the start.
        settings += "topics = orders\nkafka.plugin.discovery = service_load\nhighwater.plugin.discovery = service_load\n"
        file = launcher.directory / "mm2.properties"
        file.write_text(settings)
        mirror = launcher.spawn("mirror", *apache_kafka.connect_java("org.apache.kafka.connect.mirror.MirrorMaker", file))

        def read(address, level):
            view = driver("read", bootstrap=address, isolation=level, partitions=["orders-0"])
            return [record[1:] for record in view["orders-0"]["records"]]

        offsets = mirror.wait_for(lambda: driver("offsets", bootstrap=broker.address, groups=["billing"]), "the mirrored offsets")
        committed = read(kafka.bootstrap, "read_committed")
        mirror.wait_for(lambda: len(read(broker.address, "read_uncommitted")) >= len(committed), "the mirrored records")
        same(read(broker.address, "read_uncommitted"), committed, "the mirrored records")
        assert offsets[0][1] == "orders-0" and offsets[0][2] <= workload.offsets[0][2], f"{offsets} skips records"


def round_trip(launcher, node_count, names, also_imported=(), forks=False):
    """The cases `names` and a workload go into one Kafka, so their topics must differ. Returns the driver, Kafka and the exports."""
    if not shutil.which("zstd"):
        apt_install("zstd")
    driver = Driver(launcher, forks)
    settings = apache_kafka.SMALL_INTERNAL_TOPICS | UNCHANGING | {"broker.heartbeat.interval.ms": 200, "share.coordinator.state.topic.num.partitions": 1}
    kafka = launcher.add(apache_kafka.Node(launcher.directory / "kafka", settings))
    kafka.format(run=driver.tool)
    kafka.spawn()
    exports = [export_workload(launcher, driver, node_count), *(import_case(launcher, driver, name) for name in names)]
    for name in also_imported:
        import_case(launcher, driver, name)
    restore(driver, kafka, exports)
    check_appends(driver, kafka, exports)
    return driver, kafka, exports


def test_imports_are_served_and_kafka_serves_exports(launcher):
    check_import_of_peer(launcher, *round_trip(launcher, 1, ["broker-killed", "legacy"], also_imported=["broker-clean"]))


@pytest.mark.slow
def test_kafka_recovers_compacts_and_mirrors_an_export(launcher):
    driver, kafka, exports = round_trip(launcher, 1, ["broker-killed", "legacy"])
    check_recovery(driver, kafka, exports)
    check_mirror_maker(launcher, driver, kafka, exports[0][1])


@pytest.mark.slow
def test_the_export_of_a_cluster_is_restored_with_a_jvm_for_each_tool(launcher):
    check_recovery(*round_trip(launcher, 3, ["broker-clean"], forks=True))
