"""A new cluster."""

from .console import address

PAGES = [
    ("overview", "/", {}, ["The cluster is healthy", "3 / 3", "No topics yet", "No consumer groups yet"]),
    ("brokers", "/brokers", {}, ["Broker 1", "Broker 2", "Broker 3", "controller"]),
    ("topics", "/topics", {}, ["No topics yet", "highwater topic create"]),
    ("groups", "/groups", {}, ["No consumer groups yet", "highwater consume"]),
    ("sessions", "/mqtt/sessions", {}, ["No MQTT sessions", "highwater sub"]),
    ("tree", "/mqtt/tree", {}, ["No MQTT messages or subscriptions", "highwater pub"]),
    ("clients", "/clients", {}, ["No client is connected"]),
    ("rules", "/mqtt/rules", {}, ["any other name", "mqtt.messages"]),
    ("bridges", "/mqtt/bridges", {}, ["No bridges"]),
    ("links", "/links", {}, ["No links", "highwater link add"]),
    ("users", "/users", {}, ["No users"]),
    ("acls", "/acls", {}, ["Authorization is off"]),
    ("quotas", "/quotas", {}, ["No quotas"]),
    ("topic", "/topic", {"name": "missing"}, ["Not found"]),
    ("group", "/group", {"name": "missing"}, ["Not found"]),
    ("session", "/mqtt/session", {"client_id": "missing"}, ["Not found"]),
    ("not-found", "/missing", {}, ["Page not found"]),
]


def test_every_page_of_an_empty_cluster_says_what_to_do(tab, brokers):
    for name, path, params, texts in PAGES:
        tab.go(path, **params)
        tab.sees(*texts)
        tab.save(f"empty-{name}")
        tab.check_clean()


def test_a_suggested_command_reaches_this_cluster(tab, brokers):
    tab.go("/topics")
    tab.sees(f"-b {brokers.ready['kafka']}", within=".command")
    program, *arguments = tab.text(".command code").split()
    assert program == "highwater"
    brokers.run(*arguments, "--dry-run")


def test_the_theme_follows_the_system_until_one_is_chosen(tab, brokers):
    def is_dark():
        return int(tab.evaluate("getComputedStyle(document.body).backgroundColor")[4:].split(",")[0]) < 128

    tab.theme("dark")
    assert is_dark()
    tab.theme("light")
    assert not is_dark()
    tab.activate(".themes [data-value=dark]")
    tab.load(address("/"))
    assert is_dark()
    tab.activate(".themes [data-value=system]")
    assert not is_dark()
