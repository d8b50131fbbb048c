"""Fault injection for a cluster under load: one fault per round, chosen from a seed."""

import time

import confluent_kafka.admin as cka

from .load import RECONNECT, when_ready

# Relative frequency of each fault. Leader kills are the most common.
WEIGHTS = {"kill_leader": 8, "kill_controller": 3, "kill_coordinator": 2, "pause_leader": 2,
           "pause_coordinator": 2, "cut_one_way": 2, "isolate": 2, "kill_all": 1, "restart_each": 1}


class Faults:
    """Injects faults. `chance` is the random source; `pauses` tracks acknowledgement gaps per partition."""

    def __init__(self, nodes, admin, pauses, places, chance, only=()):
        self.nodes, self.admin, self.pauses = nodes, admin, pauses
        self.places, self.chance = places, chance
        self.last = 0  # seconds for which the last fault stopped produce
        self.silent = {}  # kind of fault -> seconds until produce went on, of the slowest partition
        self.counts = dict.fromkeys(only or WEIGHTS, 0)

    def one(self):
        """Injects the next fault and returns its name."""
        # The first rounds run each kind of fault once, to maximize the coverage of short runs.
        fresh = [name for name, count in self.counts.items() if count == 0]
        weights = [WEIGHTS[name] for name in self.counts]
        name = fresh[0] if fresh else self.chance.choices(list(self.counts), weights)[0]
        self.counts[name] += 1
        self.last = 0
        getattr(self, name)()
        return name

    # Roles

    def leaders(self):
        """(topic, partition) -> the broker that leads it."""
        topics = when_ready(lambda: self.admin.list_topics(timeout=20)).topics
        return {(topic, p): topics[topic].partitions[p].leader for topic, p in self.places}

    def controller(self):
        # Metadata names any broker as the controller, since each passes requests on to it. `cluster
        # status` knows the real one.
        status = self.nodes.command("cluster", "status", "-b", self.nodes.bootstrap, codes=(0, 1))
        return status["controller"] or self.nodes.await_whole()["controller"]

    def coordinator(self):
        """Returns the coordinator of the consumer group."""
        def ask():
            # A new client each time: librdkafka remembers a coordinator for minutes.
            admin = cka.AdminClient({"bootstrap.servers": self.nodes.bootstrap, **RECONNECT})
            asked = admin.describe_consumer_groups(["members"], request_timeout=20)
            return asked["members"].result().coordinator.id

        return when_ready(ask)

    def note(self, kind, moment, places):
        """Waits until every partition in `places` accepts records again, and records the longest stall."""
        if places:
            self.last = self.pauses.longest(moment, places)
            self.silent.setdefault(kind, []).append(self.last)

    # Faults

    def kill_one(self, number, kind):
        led = [where for where, leader in self.leaders().items() if leader == number]
        moment = self.nodes.kill(number)
        self.note(kind, moment, led)
        time.sleep(self.chance.uniform(0, 1))
        self.nodes.start(number)

    def kill_leader(self):
        leaders = self.leaders()
        self.kill_one(leaders[self.chance.choice(self.places)], "kill -9")

    def kill_controller(self):
        self.kill_one(self.controller(), "kill -9 of the controller")

    def kill_coordinator(self):
        self.kill_one(self.coordinator(), "kill -9")

    def kill_all(self):
        """Kills all brokers at once; acknowledged records must be recovered from disk."""
        numbers = list(self.nodes.brokers)
        self.chance.shuffle(numbers)
        moment = self.nodes.kill(*numbers)
        self.nodes.start(*numbers)
        self.note("kill -9 of all three", moment, self.places)

    def pause_leader(self):
        self.pause_one(self.leaders()[self.chance.choice(self.places)])

    def pause_coordinator(self):
        self.pause_one(self.coordinator())

    def pause_one(self, number):
        """Pauses a broker beyond its session timeout, so that it resumes as a deposed leader."""
        led = [where for where, leader in self.leaders().items() if leader == number]
        moment = time.monotonic()
        self.nodes.pause(number)
        time.sleep(self.chance.uniform(2, 5))
        self.nodes.resume(number)
        self.note("SIGSTOP", moment, led)

    def cut_one_way(self):
        one, other = self.chance.sample(list(self.nodes.brokers), 2)
        moment = time.monotonic()
        self.nodes.link(f"cut {one} {other}")
        time.sleep(self.chance.uniform(2, 6))
        self.nodes.link("heal")
        self.note("one-way partition", moment, self.places)

    def isolate(self):
        """Isolates a leader from the other brokers in both directions; clients still reach all brokers."""
        leaders = self.leaders()
        number = leaders[self.chance.choice(self.places)]
        moment = time.monotonic()
        for other in self.nodes.brokers:
            if other != number:
                self.nodes.link(f"cut {number} {other}")
                self.nodes.link(f"cut {other} {number}")
        time.sleep(self.chance.uniform(2, 6))
        self.nodes.link("heal")
        self.note("isolated", moment, self.places)

    def restart_each(self):
        """Performs a rolling restart with clean shutdowns."""
        for number in self.nodes.brokers:
            moment = time.monotonic()
            self.nodes.stop(number)
            self.nodes.start(number)
            self.nodes.await_whole()
            self.note("clean restart", moment, self.places)
