"""The commands for a populated broker. Those that use only Kafka's APIs also run against Kafka."""

from collections.abc import Callable

from populated import POPULATED, RECORDS, SIZES, call_all, commit_body, names
from sides import Peer, Side, Task, cost_of, file_of, run

Arguments = Callable[[Side, int], list[object]]


def command(words: str, more: Arguments = lambda side, size: [], has_peer: bool = False, is_offline: bool = False) -> Task:
    """`more` returns the arguments that depend on the size, and creates what the command changes."""
    def measure(side: Side, size: int) -> float:
        arguments = [*words.split(), *more(side, size)]
        return cost_of(lambda: run(side.binary, *arguments) if is_offline else side.command(*arguments)).seconds

    name = "_".join(word for word in words.split()[:2] if word[0] != "-")
    compared, peer = ("the same command with Kafka", Peer.KAFKA) if has_peer else ("no peer", None)
    return Task(f"command_{name}", measure, SIZES, "items", "s", compared, peer, fixture=POPULATED)


def new_groups(side: Side, size: int) -> list[object]:
    groups = side.new_names(size // 4)
    call_all(side, "OffsetCommit", 8, [commit_body(group, [RECORDS]) for group in groups])
    return [*groups]


def acl_file(side: Side, size: int) -> list[object]:
    return [file_of(side, (f"user {name}\ntopic readwrite devices/{name}/#".encode() for name in side.new_names(size // 2)))]


def backup_store(side: Side, size: int) -> list[object]:
    store = side.directory / "store"
    store.mkdir(exist_ok=True)
    side.command("config", "set", f"backup.storage.url=file://{store}")
    return []


def new_backup(side: Side, size: int) -> list[object]:
    backup_store(side, size)
    side.command("backup", "create")
    return []


def new_name(prefix: str = "") -> Arguments:
    return lambda side, size: [prefix + side.new_names()[0]]


def items(prefix: str) -> Arguments:
    return lambda side, size: [*names(prefix, 0, size // 4)]


def data(path: str = "") -> Arguments:
    return lambda side, size: [side.process.data / path]


TASKS = [
    command("topic list", has_peer=True),
    command("topic describe", items("topic"), has_peer=True),
    command("topic alter topic-0 -c retention.ms=30d", has_peer=True),
    command("topic delete-records topic-0 -p 0 --before end --yes", has_peer=True),
    command("group list", has_peer=True),
    command("group describe", items("group"), has_peer=True),
    command(f"group reset wide --topic {RECORDS} --to end --yes", has_peer=True),
    command("group delete --yes", new_groups, has_peer=True),
    command("txn list", has_peer=True),
    command("txn describe txn-0", has_peer=True),
    command("acl list", has_peer=True),
    command(f"acl allow reader read topic:{RECORDS}", has_peer=True),
    command("acl can user-1 read topic:user-1"),
    command("acl import", acl_file),
    command("user list", has_peer=True),
    command("quota list", has_peer=True),
    command("quota set --produce 1MiB", new_name("user:"), has_peer=True),
    command("config get", has_peer=True),
    command("config set log.cleaner.backoff.ms=15000"),
    command("cluster status"),
    command("cluster upgrade status"),
    command("client list"),
    command("session list"),
    command("session describe", items("device")),
    command("map list"),
    command("map test state/device-1"),
    command("bridge list"),
    command("link status"),
    command("backup create --full", backup_store),
    command("backup list", backup_store),
    command("backup verify", new_backup),
    command("doctor", lambda side, size: [side.bootstrap], is_offline=True),
    command("log dump --records", data(f"{RECORDS}-0"), is_offline=True),
    command("log verify", data(), is_offline=True),
]
