"""Every page and dialog on a phone and on a laptop, with long names and large numbers."""

import json
import re
import time
from pathlib import Path

import pytest

from .console import address, element
from .test_admin import admin_password
from .test_login import log_in

SCREENS = [(390, 844), (1280, 720)]
FIND_DEFECTS = (Path(__file__).parent / "layout_defects.js").read_text().strip().removesuffix(";")
MAIN_MODULE = Path(__file__).parents[2] / "app/http/console/js/main.js"

TOPIC = "manufacturing.rotterdam.assembly_line_7.quality_inspection_results.v2"
GROUP = "analytics_warehouse_ingestion_quality_inspection_eu_west_production"
USER = "svc_quality_inspection_ingestion@manufacturing.example.com"
DEVICE = "vibration_sensor_3f2b8c1e9d4a4e6fb7a05c8d2e1f9a3b_rotterdam"
LEVELS = f"plant/rotterdam/assembly_line_7/{DEVICE}"
READING = json.dumps({"device": DEVICE, "rms_velocity_mm_s": 4.71, "bearing_temperature_c": 63.2})

# Offsets and lags as in a cluster that has run for years, and listeners and racks as in a cloud.
ENLARGE_VALUES = r"""() => {
    const original = fetch.bind(window);
    window.fetch = async (...request) => {
        const response = await original(...request);
        const text = (await response.text())
            .replace(/"name":"SASL_PLAINTEXT","address":"[^"]*"/g,
                '"name":"EXTERNAL_SASL_PLAINTEXT","address":"highwater-0.brokers.production.svc.cluster.local:9092"')
            .replaceAll('"rack":null', '"rack":"europe-west4-rotterdam-datacenter-2a"')
            .replace(/("(?:offset|last_stable|high_watermark|log_end|committed|records)":)(\d+)/g, (_, key, n) => key + (+n + 9876543210))
            .replace(/("(?:log_start|lag|lag_records|lag_seconds|backlog)":)(\d+)/g, (_, key, n) => key + (+n + 1234567));
        return new Response(text || null, response);
    };
}"""
FIRST_RECORD = "0:9876543210"

# The name of the screenshot, the path, the parameters, a text that must appear, and the buttons that open dialogs.
PAGES = [
    ("overview", "/", {}, GROUP, []),
    ("brokers", "/brokers", {}, "EXTERNAL_SASL_PLAINTEXT", []),
    ("clients", "/clients", {}, DEVICE, ["[title^=Disconnect]"]),
    ("rebalance", "/rebalance", {}, "Broker 3", ["#rebalance", "#decommission"]),
    ("topics", "/topics", {"internal": 1}, TOPIC, ["#create"]),
    ("partitions", "/topic", {"name": TOPIC}, GROUP, ["#delete", "#add-partitions"]),
    ("messages", "/topic", {"name": TOPIC, "tab": "messages"}, "inspection-", []),
    ("messages-at-time", "/topic", {"name": TOPIC, "tab": "messages", "from": "@0"}, "inspection-", []),
    ("record", "/topic", {"name": "plant", "tab": "messages", "record": FIRST_RECORD}, "rms_velocity_mm_s", []),
    ("old-record", "/topic", {"name": TOPIC, "tab": "messages", "record": FIRST_RECORD}, "What a consumer", []),
    ("binary-record", "/topic", {"name": "firmware", "tab": "messages", "record": FIRST_RECORD}, "00 01 02", []),
    ("produce", "/topic", {"name": TOPIC, "tab": "messages", "publish": "kafka"}, "Publish a record", []),
    ("publish", "/topic", {"name": "plant", "tab": "messages", "publish": "mqtt"}, "Publish a record", []),
    ("topic-groups", "/topic", {"name": TOPIC, "tab": "groups"}, GROUP, []),
    ("settings", "/topic", {"name": TOPIC, "tab": "settings"}, "retention.ms", ["[title='Change retention.ms']"]),
    ("groups", "/groups", {}, GROUP, []),
    ("group", "/group", {"name": GROUP}, TOPIC, ["#reset", "#delete"]),
    ("group-with-members", "/group", {"name": "dashboards"}, TOPIC, []),
    ("members", "/group", {"name": "dashboards", "tab": "members"}, TOPIC, []),
    ("links", "/links", {}, "Failing", []),
    ("sessions", "/mqtt/sessions", {}, DEVICE, []),
    ("session", "/mqtt/session", {"client_id": DEVICE}, LEVELS, ["#disconnect"]),
    ("tree", "/mqtt/tree", {"open": ["plant", "plant/rotterdam", LEVELS.rpartition("/")[0], LEVELS]}, "vibration_rms", []),
    ("tree-details", "/mqtt/tree", {"path": f"{LEVELS}/state"}, "History", []),
    ("rules", "/mqtt/rules", {}, TOPIC, ["#create"]),
    ("bridges", "/mqtt/bridges", {}, "refused", ["#create"]),
    ("users", "/users", {}, USER, ["#create", f"[title='Delete {USER}']"]),
    ("acls", "/acls", {}, USER, ["#create"]),
    ("quotas", "/quotas", {}, USER, ["#create"]),
    ("not-found", "/topic", {"name": f"{TOPIC}.missing"}, "Not found", []),
]


def prepare(brokers):
    brokers.run("topic", "create", TOPIC, "-p", 3, "-r", 3, "-c", "retention.ms=30d", "-c", "cleanup.policy=compact,delete")
    brokers.run("topic", "create", "orders", "plant", "firmware", "-p", 1, "-r", 3)
    two_days_ago = int(time.time() - 2 * 86400) * 1000
    for partition in range(3):
        records = [{"key": f"inspection-{n}-{DEVICE}", "value": READING, "timestamp": two_days_ago} for n in range(4)]
        brokers.produce(TOPIC, records, partition)
    brokers.run("produce", "firmware", text="".join(map(chr, [*range(10), *range(14, 128)])))
    for group, topic in [(GROUP, TOPIC), (GROUP, "orders"), ("billing", TOPIC)]:
        brokers.run("group", "reset", group, "--topic", topic, "--to", "start")
    brokers.spawn("consume", TOPIC, "--group", "dashboards", "--offset", "start")

    brokers.run("map", "set", "plant/#", "plant")
    brokers.run("map", "set", "inspections/rotterdam/assembly_line_7/+/quality_inspection_results/#", TOPIC)
    brokers.run("pub", f"{LEVELS}/state", READING, "--retain", "-q", 1)
    brokers.run("pub", f"{LEVELS}/vibration_rms", READING, "-q", 1)
    brokers.spawn("sub", f"{LEVELS}/state", "plant/+/alarms/#", "--client-id", DEVICE)

    brokers.run("user", "set", USER, "--new-password-file", "/dev/stdin", text="a password")
    brokers.run("acl", "allow", USER, "read,describe-configs", f"topic:{TOPIC}")
    brokers.run("acl", "allow", USER, "publish", f"mqtt:{LEVELS}/#")
    brokers.run("quota", "set", f"user:{USER}", "--produce", "10MiB", "--consume", "50MiB")
    brokers.run("config", "set", f"mqtt.bridges=headquarters_amsterdam_primary mqtt://127.0.0.1:1 out={LEVELS}/# local.user=admin")
    brokers.run("link", "add", "disaster_recovery_frankfurt_primary", "--to", "127.0.0.1:1", "--topics", f"{TOPIC},orders")


@pytest.fixture(params=SCREENS, ids=lambda screen: f"{screen[0]}px")
def width(request, tab):
    tab.resize(*request.param)
    tab.load(address("/"))
    yield request.param[0]
    tab.resize(1440, 900)


@pytest.fixture
def logged_in(tab, brokers, width):
    if tab.count_of(".login"):
        log_in(tab, "admin", admin_password(brokers))
        tab.sees("admin", within=".sidebar")


def defects_of(tab, name):
    tab.evaluate("scrollTo(0, 0)")
    tab.save(name)
    return [f"{name}: {defect}" for defect in tab.evaluate(f"({FIND_DEFECTS})()")]


def test_the_list_of_pages_is_complete():
    assert {path for _, path, *_ in PAGES} == set(re.findall(r'\["(/[^"]*)", \w+Page\]', MAIN_MODULE.read_text()))


def test_the_login_page_has_no_layout_defect(tab, width):
    tab.evaluate("localStorage.clear()")
    tab.reload()
    log_in(tab, USER, "wrong")
    tab.wait("!!document.querySelector('.login [role=alert]')")
    assert not defects_of(tab, f"{width}-login")


def test_nothing_is_cut_off_overlaps_or_lacks_a_label(tab, width, logged_in):
    tab.evaluate(f"({ENLARGE_VALUES})(), import('./js/store.js').then(store => store.clearCache())")
    defects = []
    for name, path, params, text, buttons in PAGES:
        tab.go(path, **params)
        tab.sees(text)
        tab.evaluate("document.querySelectorAll('details').forEach(details => details.open = true)")
        defects += defects_of(tab, f"{width}-{name}")
        for number, button in enumerate(buttons):
            tab.activate(button)
            if button in ("#reset", "#rebalance"):
                tab.activate("dialog [type=submit]")
                tab.wait("!!document.querySelector('dialog .preview')")
            defects += defects_of(tab, f"{width}-{name}-dialog-{number}")
            tab.press("Escape")
    assert not defects, "\n".join(defects)


def test_every_menu_entry_can_be_clicked_without_scrolling(tab, width, logged_in):
    def click(selector):
        x, y = tab.centre_of(selector)
        assert tab.evaluate(f"{element(selector)}.contains(document.elementFromPoint({x}, {y}))"), f"{selector} is hidden"
        tab.click(selector)

    def open_menu():
        if tab.evaluate(f"{element('#menu')}?.checkVisibility()"):
            click("#menu")

    links = tab.evaluate("[...document.querySelectorAll('.sidebar nav a')].map(link => link.hash)")
    assert len(links) >= 14
    for link in reversed(links):
        open_menu()
        click(f".sidebar nav a[href='{link}']")
        assert tab.evaluate("location.hash") == link
        # The menu must not cover the page that it has opened.
        assert tab.evaluate(f"{element('h1')}.getBoundingClientRect().top") < 200
    open_menu()
    assert not defects_of(tab, f"{width}-menu")
    click("#logout")
    tab.sees("Log in")
