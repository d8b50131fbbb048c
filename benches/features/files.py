"""Tasks that convert the files of a zstd topic. The peer packs or unpacks the same records, and verifies none."""

import shutil
from pathlib import Path

from sides import Fixture, Peer, Side, Task, cost_of, log_lines, run

TAR = "tar with zstd", Peer.KAFKA, "which verifies no record"


def work_directory(side: Side) -> Path:
    directory = side.directory / "work"
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir()
    return directory


def tar(side: Side, megabytes: int, unpacks: bool) -> float:
    directory, lines = work_directory(side), log_lines(50_000)
    with open(directory / "records", "wb") as records:
        while records.tell() < megabytes * 10**6:
            records.writelines(lines)
        records.truncate(megabytes * 10**6)
    packing = cost_of(lambda: run("tar", "--zstd", "-C", directory, "-cf", directory / "tar", "records"))
    return (cost_of(lambda: run("tar", "--zstd", "-C", directory, "-xf", directory / "tar")) if unpacks else packing).cpu_seconds


def export_to(side: Side, megabytes: int, target: Path) -> float:
    topic, _ = side.new_packed_topic(megabytes)
    side.process.stop()
    cost = cost_of(lambda: run(side.binary, "export", "--data-dir", side.process.data, "--kafka-log-dir", target, "--topic", topic))
    side.start()
    return cost.cpu_seconds


def export(side: Side, megabytes: int) -> float:
    return tar(side, megabytes, unpacks=False) if side.is_kafka else export_to(side, megabytes, work_directory(side) / "kafka")


def import_(side: Side, megabytes: int) -> float:
    if side.is_kafka:
        return tar(side, megabytes, unpacks=True)
    directory = work_directory(side)
    export_to(side, megabytes, directory / "kafka")
    return cost_of(lambda: run(side.binary, "import", "--kafka-log-dir", directory / "kafka", "--data-dir", directory / "data")).cpu_seconds


def restore(side: Side, megabytes: int) -> float:
    if side.is_kafka:
        return tar(side, megabytes, unpacks=True)
    store = side.directory / "store"
    store.mkdir(exist_ok=True)
    side.command("config", "set", f"backup.storage.url=file://{store}")
    topic, _ = side.new_packed_topic(megabytes)
    side.command("backup", "create")
    side.command("topic", "delete", "--yes", topic)
    data = work_directory(side) / "data"
    return cost_of(lambda: run(side.binary, "restore", f"file://{store}", "--data-dir", data)).cpu_seconds


FILES = Fixture()

TASKS = [
    Task("export", export, (30, 300), "MB", "CPU s", *TAR, FILES),
    Task("import", import_, (30, 300), "MB", "CPU s", *TAR, FILES),
    # A backup has all topics of its broker.
    Task("restore", restore, (30, 300), "MB", "CPU s", *TAR),
]
