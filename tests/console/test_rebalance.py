"""Three brokers, of which one has all partitions."""

import os


def prepare(brokers):
    brokers.run("topic", "create", "skewed", "-p", 6, "-r", 1)
    brokers.run("cluster", "reassign", "skewed", "--to", 1)
    for partition in range(6):
        brokers.produce("skewed", [{"value": os.urandom(100_000).hex()}] * 10, partition)


def leaders(brokers):
    return sorted(partition["leader"] for partition in brokers.api("topic?name=skewed")[1]["partitions"])


def test_on_a_phone_the_plan_shows_every_broker_without_scrolling(tab):
    tab.resize(390, 844)
    try:
        tab.go("/rebalance")
        tab.enter("#rebalance")
        tab.submit("Broker 3")
        is_seen = "row => (box => row.contains(document.elementFromPoint(box.x + box.width / 2, box.bottom - 5)))(row.getBoundingClientRect())"
        assert tab.evaluate(f"[...document.querySelectorAll('dialog tbody tr')].map({is_seen})") == [True] * 3
        tab.press("Escape")
    finally:
        tab.resize(1440, 900)


def test_a_rebalance_shows_its_plan_and_progress_and_can_be_cancelled(tab, brokers):
    tab.go("/rebalance")
    assert leaders(brokers) == [1] * 6
    tab.enter("#rebalance", throttle="1KiB")
    tab.submit("copies 4 replicas")
    tab.save("rebalance-plan")
    assert brokers.api("admin/rebalance") == (200, {"rebalance": None})
    tab.submit()
    tab.sees("Moving replicas", "skewed", "1 KiB/s")
    tab.save("rebalance-running")
    tab.enter("#rebalance")
    tab.sees("To lift the throttle, cancel", within="dialog")
    tab.submit("Start")
    tab.submit()
    tab.sees("Changed rebalance", "Its throttle of 1 KiB/s stays", within=".toast")
    tab.enter("#cancel")
    tab.submit()
    tab.sees("Cancelled")


def test_a_broker_is_decommissioned_after_a_confirmation(tab, brokers):
    tab.go("/rebalance")
    tab.enter("#decommission", brokers="1,2,3")
    tab.submit("Cannot plan")
    tab.enter(brokers=3)
    tab.submit("Type decommission to confirm")
    tab.enter(confirm="decommission")
    tab.save("rebalance-decommission")
    tab.submit()
    tab.sees("Completed")
    tab.rows(lambda rows: len(rows) == 2, within=".distribution")
    assert leaders(brokers) == [1, 1, 1, 2, 2, 2]
