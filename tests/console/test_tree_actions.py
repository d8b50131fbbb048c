"""The topic tree publishes, clears, searches and sorts."""

import pytest

from .accounts import become, create_user

RETAIN = [{"key": "mqtt.retain", "value": "1"}]


@pytest.fixture(autouse=True)
def logged_in(tab, brokers):
    become(tab, brokers, "admin")


def retain(brokers, names):
    brokers.run("pub", "topic-exists", "x", "-q", 1)
    brokers.produce("mqtt.messages", [{"key": name, "value": "1", "headers": RETAIN} for name in names])


def shows_names(tab, names):
    tab.rows(lambda rows: [row[0] for row in rows] == names, within=".split > .card:first-child")


def test_a_user_with_only_mqtt_rights_publishes_and_clears(tab, brokers):
    create_user(brokers, "fitter")
    brokers.run("acl", "allow", "fitter", "publish,subscribe", "mqtt:lamps/#")
    become(tab, brokers, "fitter")
    tab.go("/mqtt/tree")
    tab.activate("#publish")
    tab.switch("retain")
    for name, outcome in [("doors/1", ".publish [role=alert]"), ("lamps/hall", ".tree a[title=lamps]")]:
        tab.enter(mqttTopic=name, value="on")
        tab.activate(".publish [type=submit]")
        tab.wait(f"!!document.querySelector('{outcome}')")
    tab.sees("Published to lamps/hall.")
    tab.save("tree-publish")
    tab.go("/mqtt/tree", path="lamps/hall")
    tab.activate("#publish-here")
    assert tab.evaluate("document.querySelector('[name=mqttTopic]').value") == "lamps/hall"
    tab.activate(".panel .close")
    tab.sees("on", within=".payload")
    tab.save("tree-actions")
    tab.enter("#clear")
    tab.submit()
    tab.sees("No retained message", within=".panel")
    tab.go("/mqtt/tree", open="lamps")
    tab.reload()
    tab.sees("hall", within=".tree")


def test_numbers_are_sorted_by_value_across_the_pages_of_the_api(tab, brokers):
    retain(brokers, [f"trucks/truck-{n}" for n in range(1, 701)])
    tab.go("/mqtt/tree", open="trucks")
    for count in (100, 200):
        tab.rows(lambda rows, count=count: [row[0] for row in rows if "truck-" in row[0]] == [f"truck-{n}" for n in range(1, count + 1)])
        tab.activate(".tree a[href*=more]:not(.name)")


def test_a_part_of_a_name_is_found_at_any_depth(tab, brokers):
    retain(brokers, ["site/a/Pump-10/rpm", "site/b/pump-2", "site/b/valve", "site/c/pump-10", "site/c/pump-9"])
    tab.go("/mqtt/tree", path="site/b/valve")
    tab.sees("Clear the retained", within=".panel")
    tab.fill("q", "UMP-")
    shows_names(tab, ["site/a/Pump-10/…", "site/b/pump-2", "site/c/pump-9", "site/c/pump-10"])
    assert tab.evaluate("document.querySelector('.progress').style.fontSize") == ""
    tab.save("tree-search")
    tab.fill("q", "a/pump")
    shows_names(tab, ["site/a/Pump-10/…"])
    tab.activate("a[title='site/a/Pump-10']")
    tab.sees("rpm", within=".tree")


def test_a_search_of_many_levels_says_what_is_left_and_goes_on(tab, brokers):
    retain(brokers, [*(f"yard/{n:03}/state" for n in range(400)), "yard/399/crane"])
    tab.go("/mqtt/tree", path="yard/399/crane")
    tab.sees("Clear the retained", within=".panel")
    tab.fill("q", "crane")
    tab.sees("No match so far", "levels not searched yet")
    tab.activate("#further")
    shows_names(tab, ["yard/399/crane"])


def test_on_a_phone_a_branch_opens_before_its_panel(tab, brokers):
    retain(brokers, ["barn/door"])
    tab.resize(390, 844)
    try:
        tab.go("/mqtt/tree")
        tab.activate(".tree a[title=barn]")
        tab.sees("door", within=".tree")
        assert tab.count_of(".panel") == 0
        tab.activate(".tree a[title=barn]")
        tab.sees("barn", within=".panel h2")
    finally:
        tab.resize(1440, 900)
