"""Brokers are killed, so that the others know only a part, or only the past."""

import pytest

from harness.browser import TIMEOUT
from harness.checks import eventually
from harness.plugin import launcher_of

from .brokers import Brokers


@pytest.fixture
def brokers(pytestconfig, browser):
    """Each case has three brokers of its own."""
    with launcher_of(pytestconfig) as launcher:
        own = Brokers.of_three(launcher)
        browser.connect(own.url(1))
        yield own
        browser.open("about:blank")


def test_the_warning_about_an_offline_partition_stays_until_it_is_read(tab, brokers):
    brokers.run("topic", "create", "split", "-p", 3, "-r", 1)
    for partition in range(3):
        brokers.produce("split", [{"value": f"in {partition}"}], partition)
    brokers.kill_or_restart(3)
    eventually(lambda: brokers.api("cluster")[1]["offline"], "an offline partition", TIMEOUT)
    tab.go("/topic", name="split", tab="messages")
    # Unlike `sees`, `wait` does not repeat a search that has a warning.
    tab.wait("/could not be read.*2 records/.test(document.body.textContent)")
    tab.save("messages-unavailable")
    brokers.kill_or_restart(3)
    eventually(lambda: len(brokers.api("records?topic=split")[1]["records"]) == 3, "the partition", TIMEOUT)
    brokers.produce("split", [{"value": "later"}])
    tab.activate("#more")
    tab.wait("/could not be read.*later/.test(document.body.textContent)")
    tab.activate("#again")
    assert "could not be read" not in tab.sees("in 0", "in 1", "in 2")


def test_a_topic_that_refuses_writes_is_red(tab, brokers):
    brokers.run("topic", "create", "strict", "-p", 1, "-r", 3, "-c", "min.insync.replicas=3")
    brokers.kill_or_restart(3)
    tab.go("/topic", name="strict")
    tab.sees("1 refusing acks=all", within=".page-header .bad")
    tab.go("/topics")
    tab.rows(lambda rows: any(row[0] == "strict" and "1 refusing acks=all" in row for row in rows))


def test_without_a_majority_the_dead_are_named_and_nothing_is_in_sync(tab, brokers):
    brokers.run("topic", "create", "orders", "-p", 3, "-r", 3)
    for broker in (2, 3):
        brokers.kill_or_restart(broker)
    tab.sees("Not serving: broker 2, broker 3", "no_controller", within=".health")
    assert "in sync" not in tab.text("main")
    tab.save("overview-without-majority")
    tab.go("/brokers")
    tab.sees("Partitions led–", within="[data-broker='2']")
    tab.go("/topic", name="orders")
    tab.sees("Unknown", within=".page-header")
    assert tab.count_of("main .ok") == 0


def test_the_partitions_that_health_does_not_name_are_a_link_away(tab, brokers):
    brokers.run("topic", "create", "many", "-p", 30, "-r", 3)
    brokers.run("topic", "create", "single", "-p", 60, "-r", 1)
    brokers.kill_or_restart(3)
    tab.wait("document.querySelectorAll('.health li a').length === 2")
    tab.activate(".health li a")
    tab.rows(lambda rows: [row[:2] for row in rows[:1]] == [["single", "20 offline"]])
