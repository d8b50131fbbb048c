"""`highwater consume --group` in one group with other clients. test_mqtt.py runs these cases, because they need the binary."""

import subprocess

from harness.checks import equal, eventually

from .kcat import kcat
from .mqtt.mapping import highwater
from .mqtt.world import case

PARTITIONS = 4


def shares_a_group_with_kcat(leader, assignor):
    """The member that joins first is the leader, and computes the assignment of both."""

    def run(world):
        bootstrap, admin = world.brokers[0].bootstrap, world.kafka()
        commands = {
            "highwater": [world.binary, "consume", "t", "--group", "g", "--offset", "start", "-b", bootstrap],
            "kcat": ["kcat", "-b", bootstrap, "-X", "auto.offset.reset=earliest", "-X", "heartbeat.interval.ms=300",
                     "-X", "auto.commit.interval.ms=300", "-X", f"partition.assignment.strategy={assignor}",
                     "-q", "-u", "-f", "%s\n", "-G", "g", "t"],
        }

        def produce_and_await_commits(offset):
            for partition in range(PARTITIONS):
                kcat(bootstrap, "-P", "-t", "t", "-p", str(partition), stdin=f"{partition}@{offset}\n")
            eventually(lambda: set(admin.committed("g", "t", range(PARTITIONS)).values()) == {offset + 1}, "commits", 30)

        def await_members(count):
            eventually(lambda: "g" in admin.groups() and admin.group_members("g") == ("stable", count, PARTITIONS),
                       f"{count} members", 30)

        def stop(member):
            member.terminate()
            return sorted(member.communicate(timeout=20)[0].split())

        highwater(world, "topic", "create", "t", "-p", str(PARTITIONS))
        members = []
        try:
            for name in sorted(commands, key=lambda name: name != leader):
                members.append(subprocess.Popen(commands[name], stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True))
                await_members(len(members))
            produce_and_await_commits(0)
            first = stop(members[0])
            await_members(1)
            produce_and_await_commits(1)
            second = stop(members[1])
        finally:
            for member in members:
                member.kill()
        halves = [["0@0", "1@0"], ["2@0", "3@0"]] if assignor == "range" else [["0@0", "2@0"], ["1@0", "3@0"]]
        assert first in halves, f"the leader read {first}"
        equal(sorted(first + second), [f"{p}@{offset}" for p in range(PARTITIONS) for offset in (0, 1)], "values")

    return run


for _leader, _assignor in (("highwater", "range"), ("highwater", "roundrobin"), ("kcat", "range")):
    case("consume command", nodes=(1,), settings=("group.initial.rebalance.delay.ms=0",),
         name=f"shares_a_group_with_kcat[{_leader} leads, {_assignor}]")(shares_a_group_with_kcat(_leader, _assignor))
