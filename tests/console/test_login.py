"""A broker with logins and ACLs."""

PASSWORD = "pässword of alice"


def prepare(brokers):
    brokers.run("user", "set", "alice", "--new-password-file", "/dev/stdin", text=PASSWORD)
    brokers.run("topic", "create", "readable", "listed", "secret")
    for topic in ("readable", "listed", "secret"):
        brokers.produce(topic, [{"value": f"content of {topic}"}])
    brokers.run("group", "reset", "secret-group", "--topic", "readable", "--to", "start")
    brokers.run("pub", "secret/level", "secret payload", "--retain")
    brokers.run("acl", "allow", "alice", "read", "topic:readable")
    brokers.run("acl", "allow", "alice", "describe", "topic:listed")


def log_in(tab, user, password):
    tab.fill("user", user)
    tab.fill("password", password)
    tab.press("Enter")


def token(tab):
    return tab.evaluate("localStorage['highwater.token:/']")


def test_a_login_leads_to_the_requested_page_and_a_logout_revokes_it(tab, brokers):
    tab.go("/topic", name="secret", tab="messages")
    tab.sees("Log in")
    tab.save("login")
    log_in(tab, "admin", "wrong")
    tab.wait("!!document.querySelector('.login [role=alert]')")
    tab.save("login-failed")
    log_in(tab, "admin", (brokers.directory / "secure/admin.password").read_text().strip())
    tab.sees("content of secret")
    tab.reload()
    tab.sees("content of secret")
    bearer = {"Authorization": f"Bearer {token(tab)}"}
    assert brokers.api("topics", headers=bearer)[0] == 200
    tab.activate("#logout")
    assert "secret" not in tab.sees("Log in", within="body")
    assert token(tab) is None
    tab.until("0", lambda _: brokers.api("topics", headers=bearer)[0] == 401)
    # The next user of this tab sees nothing that was loaded before.
    log_in(tab, "alice", PASSWORD)
    assert "content of" not in tab.sees("Not authorized")
    tab.activate("#logout")
    tab.sees("Log in")


def test_a_user_sees_and_does_only_what_the_acls_allow(tab, brokers):
    log_in(tab, "alice", PASSWORD)
    tab.sees("alice", within=".sidebar")
    for name, path, params, texts in [
        ("overview", "/", {}, ["Throughput is unknown", "readable"]),
        ("brokers", "/brokers", {}, ["DESCRIBE on the cluster"]),
        ("topics", "/topics", {"internal": 1}, ["2 topics", "readable", "listed"]),
        ("topic", "/topic", {"name": "readable"}, ["Broker 1"]),
        ("settings", "/topic", {"name": "readable", "tab": "settings"}, ["Not authorized"]),
        ("unreadable", "/topic", {"name": "listed", "tab": "messages"}, ["Not authorized"]),
        ("groups", "/groups", {}, ["No consumer groups that you may see", "are hidden"]),
        ("sessions", "/mqtt/sessions", {}, ["Not authorized"]),
        ("tree", "/mqtt/tree", {}, ["No MQTT messages"]),
        ("messages", "/topic", {"name": "readable", "tab": "messages", "publish": "kafka"}, ["content of readable"]),
    ]:
        tab.go(path, **params)
        assert "secret" not in tab.sees(*texts), name
        tab.save(f"restricted-{name}")
        tab.check_clean()
    tab.fill("value", "denied")
    tab.activate(".publish [type=submit]")
    tab.wait("!!document.querySelector('.publish [role=alert]')")
    assert len(brokers.consume("readable")) == 1
    assert tab.count_of("#publish") == 0
    brokers.run("acl", "allow", "alice", "publish", "mqtt:lamps/#")
    tab.wait("!!document.querySelector('#publish')")


def test_without_replays_the_tree_shows_a_user_only_retained_messages(tab, brokers):
    brokers.run("acl", "allow", "alice", "subscribe", "mqtt:lamps/#")
    brokers.run("pub", "lamps/past", "on", "-q", 1)
    brokers.run("pub", "lamps/retained", "on", "--retain", "-q", 1)
    tab.go("/mqtt/tree", open="lamps")
    tab.sees("mqtt.replay.enable")
    tab.rows(lambda rows: [row[0] for row in rows] == ["lamps", "retained"])


def test_a_rejected_token_leads_back_to_the_login(tab, brokers):
    tab.evaluate("localStorage['highwater.token:/'] = 'expired'")
    tab.go("/topics")
    tab.sees("Log in")
    assert "readable" not in tab.text("body")
