"""A broker is killed."""

from .console import address


def test_a_killed_broker_shows_on_every_page(tab, brokers):
    tab.load(address("/"))
    tab.sees("The cluster is healthy", "3 / 3")
    brokers.kill_or_restart(3)
    tab.sees("2 / 3", "1 down", "offline", "on 2 of 3 brokers")
    assert "healthy" not in tab.text(".health") and tab.count_of(".health li") > 0
    tab.save("outage-overview")
    tab.go("/brokers")
    tab.sees("Fenced", "Log size–", within="[data-broker='3']")
    tab.save("outage-brokers")
    tab.go("/topics", sort="-health")
    tab.rows(
        lambda rows: (
            rows[0][0] == "wide" and "offline" in rows[0][1] and rows[0][4] == "–" and "under-replicated" in rows[1][1]
        )
    )
    tab.save("outage-topics")
    tab.go("/topic", name="orders")
    tab.rows(lambda rows: ["Broker 3out of sync", "", "–", "–", "–", "–"] in rows)
    tab.save("outage-topic")
    tab.go("/group", name="wide-reader")
    tab.sees("Lag–")
    tab.go("/topic", name="wide", tab="messages")
    tab.sees("partitions could not be read")
    tab.save("outage-messages")


def test_the_page_says_when_its_own_broker_is_killed_and_recovers(tab, brokers):
    tab.go("/topics")
    tab.sees("fleet.0000")
    brokers.kill_or_restart(1)
    tab.sees("The data on this page is not current", "fleet.0000")
    tab.sees("Unknown", within="#health")
    tab.save("outage-own-broker")
    brokers.kill_or_restart(1)
    tab.wait("!document.querySelector('main > .notice')")
    tab.problems[:] = [problem for problem in tab.problems if problem.get("entry", {}).get("source") != "network"]
