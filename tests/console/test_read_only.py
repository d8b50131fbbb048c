"""A broker with `console.mode=read`."""


def test_a_read_only_console_does_not_publish(tab, brokers):
    brokers.run("produce", "notes", text="only record\n")
    tab.go("/topic", name="notes", tab="messages")
    tab.sees("only record")
    tab.sees("Read-only", within=".sidebar")
    assert tab.count_of("#publish") == 0
    tab.go("/topic", name="notes", tab="messages", publish="kafka")
    tab.activate(".publish [type=submit]")
    tab.sees("console.mode", within=".publish [role=alert]")
    assert len(brokers.consume("notes")) == 1


def test_a_read_only_console_does_not_administer(tab, brokers):
    tab.go("/mqtt/rules")
    tab.sees("read-only", "mqtt.messages")
    assert tab.count_of("#create") == 0
    status, body = brokers.api("admin/topics/create", {"name": "rejected"})
    assert status == 403 and "console.mode=read" in body["error"]
    assert "rejected" not in brokers.run("topic", "list")
