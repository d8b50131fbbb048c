"""Each list, message and dialog leads on."""

import json

import pytest

from harness.mqtt.raw import Raw

from .accounts import become, create_user
from .test_admin import admin_password
from .test_login import log_in
from .test_modules import call


@pytest.fixture(autouse=True)
def logged_in(tab, brokers):
    become(tab, brokers, "admin")


def connect(brokers, client_id, clean):
    client = Raw(brokers.ready["mqtt"], 4)
    assert client.connect(client_id, clean=clean, login=("admin", admin_password(brokers))) == 0
    assert client.subscribe(f"to/{client_id}") == [1]
    return client


def test_sessions_are_found_in_any_case_and_sorted_and_filtered(tab, brokers):
    def shows(*numbers):
        tab.rows(lambda rows: [row[0].removesuffix("stored") for row in rows] == [f"Pump-{n}" for n in numbers])

    for name in ("Pump-2", "Pump-10"):
        connect(brokers, name, clean=False).disconnect()
    online = connect(brokers, "Pump-3", clean=True)
    brokers.run("pub", "to/Pump-10", "start", "-q", 1)
    tab.go("/mqtt/sessions", q="pUMP")
    shows(2, 3, 10)
    tab.activate("[data-sort=backlog]")
    shows(10, 2, 3)
    tab.save("sessions-sorted")
    for state, numbers in [("connected", [3]), ("offline", [10, 2]), ("backlog", [10])]:
        tab.choose("state", state)
        shows(*numbers)
    online.disconnect()


def test_the_last_disconnect_of_a_client_without_a_session_is_looked_up(tab, brokers):
    connect(brokers, "passer-by", clean=True).disconnect()
    tab.go("/mqtt/sessions", q="passer-by")
    tab.activate("#look-up")
    tab.sees("Its last disconnect: ")


def test_a_group_is_reset_in_all_its_topics_at_once(tab, brokers):
    for topic, count in [("left", 3), ("right", 4)]:
        brokers.produce(topic, [{"value": "x"}] * count)
        brokers.run("group", "reset", "both", "--topic", topic, "--to", "start")
    tab.go("/group", name="both")
    tab.enter("#reset", to="end")
    tab.submit("skips up to 7 records")
    tab.save("reset-all-topics")
    tab.submit()
    tab.rows(lambda rows: [(row[0], row[4]) for row in rows] == [("left", "3"), ("right", "4")])


def test_a_link_shows_its_prefix_and_is_found_by_a_topic(tab, brokers):
    brokers.run("topic", "create", "shop.orders")
    brokers.run("link", "add", "hq", "--to", "127.0.0.1:1", "--topics", "shop.*", "--prefix", "north.")
    tab.go("/links", q="orders")
    tab.sees("shop.*with the prefix north.")


def test_a_dialog_shows_no_error_code_and_no_command(tab):
    tab.go("/topics")
    tab.enter("#create", name="t", settings="nonsense=1")
    tab.submit('Cannot create topic "t": Unknown topic setting')
    cases = {
        'cannot delete group "g": GROUP_ID_NOT_FOUND (69): `highwater group list` shows the groups': 'cannot delete group "g": group id not found',
        "cannot elect: UNKNOWN_ERROR (-1)": "cannot elect: unknown error",
        'bridge "b" does not exist. `highwater bridge list` shows the bridges.': 'bridge "b" does not exist.',
        "Failed to deserialize the JSON body into the target type: partitions: invalid value: integer `99999999999`, expected i32.":
            "The value of `partitions` is malformed or out of range.",
    }
    assert call(tab, "refusal", "({ plainRefusal }, texts) => texts.map(plainRefusal)", list(cases)) == list(cases.values())


def test_the_focus_stays_in_the_page_and_a_login_closes_the_menu(tab, brokers):
    create_user(brokers, "doomed")
    tab.resize(390, 844)
    try:
        tab.go("/users")
        tab.enter("[title='Delete doomed']", confirm="doomed")
        tab.submit()
        tab.wait("document.activeElement.matches('main')")
        tab.activate("#menu")
        tab.activate("#logout")
        tab.wait("document.activeElement.name === 'user'")
        log_in(tab, "admin", admin_password(brokers))
        tab.wait("document.activeElement.matches('.shell main')")
        assert tab.count_of(".sidebar.open") == 0
    finally:
        tab.resize(1440, 900)


@pytest.mark.parametrize("age_s, span", [(20, "1 min"), (200, "5 min"), (3000, "1 h")])
def test_the_charts_fit_their_range_to_the_samples(tab, age_s, span):
    rates = dict.fromkeys(["records_in", "bytes_in", "bytes_out"], 1)
    sample = json.dumps({"is_partial": False, "kafka": rates, "mqtt": rates})
    tab.evaluate(f"""(original => fetch = async (url, options) => url === 'api/history'
        ? Response.json({{ samples: [{{ ...{sample}, time_ms: Date.now() - {1000 * age_s} }}] }})
        : original(url, options))(fetch.bind(window)), 0""")
    tab.go("/")
    assert tab.sees(span, within="[aria-label=span] [aria-current=true]") == span


def test_a_suggested_command_has_the_port_of_the_mqtt_listener(tab, brokers):
    tab.go("/mqtt/sessions")
    assert call(tab, "cluster", "module => module.addressOption('mqtt')") == f" --mqtt {brokers.ready['mqtt']}"
