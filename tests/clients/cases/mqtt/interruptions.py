"""The ways in which a client loses its connection, and a decorator that runs a case with each."""

import dataclasses

from .kafka import MESSAGES, RETAINED, SESSIONS
from .world import case

# With one partition, a case knows the coordinator of every client id.
ONE_COORDINATOR = ("mqtt.sessions.topic.num.partitions=1",)


def lead_everything(world, node):
    """Makes `node` the session coordinator and the leader of the messages. Needs `ONE_COORDINATOR`."""
    world.connect().disconnect()
    world.cluster.await_whole()
    for topic in (MESSAGES, RETAINED, SESSIONS):
        world.cluster.command("cluster", "transfer-leader", topic, "0", "--to", str(node),
                              "-b", world.cluster.bootstrap)


def reset_connections(world):
    for client in world.clients:
        if client.socket.fileno() >= 0:
            client.drop()


def restart(world):
    world.cluster.stop()
    world.cluster.start()


def kill_and_restart(world):
    world.cluster.kill()
    world.cluster.start()


@dataclasses.dataclass
class Interruption:
    """Calling it with a `World` ends the connections to node 1. After a crash, QoS 1 may be repeated."""

    name: str
    apply: object
    is_crash: bool
    # The cluster size of every run, and that of the `slow` cases.
    nodes: tuple
    slow_nodes: tuple = ()

    def __call__(self, world):
        self.apply(world)


RECONNECT = Interruption("a_reconnect", reset_connections, False, (3,), (1,))
RESTART = Interruption("a_clean_restart", restart, False, (3,), (1,))
# Kills all nodes at once.
KILL = Interruption("kill_9", kill_and_restart, True, (1,), (3,))
# Kills node 1, which leads every partition, and does not start it again.
FAILOVER = Interruption("a_failover", lambda world: world.cluster.kill(1), True, (3,))
EVERY = (RECONNECT, RESTART, KILL, FAILOVER)


@dataclasses.dataclass
class Interrupted:
    """The function of a case, bound to one interruption."""

    function: object
    interruption: Interruption

    def __call__(self, world):
        if self.interruption is FAILOVER:
            lead_everything(world, 1)
        self.function(world, self.interruption)


def across(client, *interruptions, name=None):
    """Registers the decorated function, which takes a `World` and an `Interruption`, once for each of these."""

    def register(function):
        for one in interruptions:
            options = {"settings": ONE_COORDINATOR, "processes": True} if one is FAILOVER else {"faults": one is not RECONNECT}
            options["name"] = f"{name or function.__name__}_across_{one.name}"
            for nodes, slow in ((one.nodes, False), (one.slow_nodes, True)):
                case(client, nodes, slow=slow, **options)(Interrupted(function, one))
        return function

    return register
