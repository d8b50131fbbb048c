"""The console with tiered storage, the mode `write`, a login hook, a reverse proxy, mosquitto and a restart."""

import contextlib
import http.client
import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import urlsplit

import pytest

from harness.browser import TIMEOUT
from harness.checks import eventually
from harness.mosquitto import Mosquitto
from harness.mqtt.raw import Raw
from harness.plugin import launcher_of
from harness.ports import reserve_port

from .brokers import Brokers
from .test_admin import admin_password
from .test_layout import defects_of
from .test_login import log_in

PREFIX = "/highwater"


class AllowingHook(BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        body = b'{"allow": true}'
        self.send_response_only(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


class Proxy(BaseHTTPRequestHandler):
    """Serves the console below PREFIX, and forwards `Host`."""

    def do_GET(self):
        if not self.path.startswith(f"{PREFIX}/"):
            self.send_error(502)
            return
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        # The page may have been left meanwhile, and the broker stopped.
        with contextlib.closing(http.client.HTTPConnection(self.server.upstream, timeout=TIMEOUT)) as upstream, contextlib.suppress(ConnectionError):
            upstream.request(self.command, self.path.removeprefix(PREFIX), body, {**self.headers, "X-Forwarded-For": "192.0.2.7"})
            response = upstream.getresponse()
            self.send_response_only(response.status)
            for name, value in response.getheaders():
                if name.lower() not in ("transfer-encoding", "connection"):
                    self.send_header(name, value)
            self.end_headers()
            self.wfile.write(response.read())

    def do_POST(self):
        self.do_GET()


@pytest.fixture
def stack():
    with contextlib.ExitStack() as cleanup:
        yield cleanup


@pytest.fixture
def starter(pytestconfig, stack):
    """A launcher that, unlike the fixture `launcher`, leaves the case in the browser's process."""
    return stack.enter_context(launcher_of(pytestconfig))


@pytest.fixture
def brokers(browser, starter):
    """Each case starts its own. The tab leaves them before they stop."""
    yield
    browser.open("about:blank")


def serve(stack, handler):
    server = stack.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), handler))
    threading.Thread(target=server.serve_forever, args=[0.05], daemon=True).start()
    stack.callback(server.shutdown)
    return server


def test_a_tiered_topic_shows_and_reads_what_is_only_in_the_object_store(tab, starter):
    (store := starter.directory / "store").mkdir()
    own = Brokers.single(starter, {"remote.storage.url": f"file://{store}", "log.retention.check.interval.ms": 200})
    own.run("topic", "create", "cold", "-p", 1, "-c", "remote.storage.enable=true", "-c", "local.retention.ms=100")
    own.produce("cold", [{"value": f"frozen {n}"} for n in range(3)])

    def local_start():
        return json.loads(own.run("topic", "describe", "cold", "-o", "json"))[0]["partitions"][0]["local_start_offset"]

    eventually(lambda: local_start() == 3, "the upload", TIMEOUT)
    tab.connect(own.url(1))
    tab.go("/topic", name="cold")
    assert "B0 B in the object store" not in tab.sees("Records3", "in the object store")
    tab.save("tiered")
    for position in ("latest", "start", "@0"):
        tab.go("/topic", name="cold", tab="messages", **{"from": position})
        tab.sees("frozen 0", "frozen 2")


def test_the_mode_write_publishes_and_offers_no_administration(tab, starter):
    own = Brokers.single(starter, {"console.mode": "write"})
    tab.connect(own.url(1))
    tab.go("/mqtt/tree", publish="mqtt")
    tab.enter(mqttTopic="first/message", value="hello")
    tab.activate(".publish [type=submit]")
    tab.sees("Published to first/message")
    assert [record["value"] for record in own.consume("mqtt.messages")] == ["hello"]
    tab.go("/topic", name="mqtt.messages")
    assert (tab.count_of("#publish"), tab.count_of("#delete")) == (1, 0)
    tab.go("/users")
    tab.sees("console.mode=admin")
    assert tab.count_of("#create") == 0


def test_a_device_of_the_login_hook_is_listed_and_cannot_log_in_to_the_console(tab, starter, stack):
    own = Brokers.with_login(starter, more={"login.hook.url": f"http://127.0.0.1:{serve(stack, AllowingHook).server_port}/login"})
    device = Raw(own.ready["mqtt"])
    assert device.connect("meter-1", login=("visitor", "secret")) == 0
    tab.connect(own.url(1))
    log_in(tab, "visitor", "secret")
    tab.sees("Invalid user name or password")
    log_in(tab, "admin", admin_password(own))
    tab.sees("admin", within=".sidebar")
    tab.go("/mqtt/sessions")
    tab.rows(lambda rows: [row[:3] for row in rows] == [["meter-1", "Connected", "visitor"]])
    device.disconnect()


def test_the_console_works_below_a_path_of_a_reverse_proxy(tab, starter, stack):
    own = Brokers.with_login(starter)
    proxy = serve(stack, Proxy)
    proxy.upstream = urlsplit(own.url(1)).netloc
    tab.connect(f"http://127.0.0.1:{proxy.server_port}{PREFIX}/")
    log_in(tab, "admin", admin_password(own))
    tab.sees("admin", within=".sidebar")
    tab.go("/topics")
    tab.enter("#create", name="proxied")
    tab.submit()
    tab.go("/topic", name="proxied", tab="messages", publish="kafka")
    tab.fill("value", "through the proxy")
    tab.activate(".publish [type=submit]")
    tab.sees("through the proxy", within=".payload")


def test_the_client_of_a_deleted_session_learns_the_reason_on_any_broker(tab, starter):
    own = Brokers.of_three(starter)
    tab.connect(own.url(1))
    for number, address in enumerate(own.ready["mqtt_brokers"]):
        device = Raw(address)
        assert device.connect(f"meter-{number}", clean=False, session_expiry=60) == 0
        assert own.api("admin/sessions/delete", {"client_id": f"meter-{number}"}) == (200, {"existed": True})
        assert device.closed_with() == 0x98
        tab.go("/mqtt/session", client_id=f"meter-{number}")
        tab.sees("an administrator has disconnected it, or deleted its session")


@pytest.mark.parametrize("conf, reason", [("acl_file {}", "0x87 (not authorized)"), ("max_packet_size 500", "0x95 (packet too large)")])
def test_a_bridge_to_a_mosquitto_that_rejects_shows_the_count_and_the_whole_reason(tab, starter, conf, reason):
    (directory := starter.directory / "mosquitto").mkdir()
    (acls := directory / "acls").write_text("topic readwrite other/#\n")
    remote = starter.add(Mosquitto(directory, reserve_port(), [conf.format(acls)]))
    remote.spawn()
    remote.await_start()
    own = Brokers.single(starter)
    own.run("bridge", "add", "cloud", f"mqtt://{remote.address}", "out=sensors/#")
    tab.connect(own.url(1))
    tab.go("/mqtt/bridges")
    tab.rows(lambda rows: [row[1] for row in rows] == ["Connected"])
    for _ in range(3):
        own.run("pub", "sensors/" + "long/" * 30 + "name", "x" * 900, "-q", 1)
    tab.rows(lambda rows: rows[0][1].startswith("Not forwarding") and reason in rows[0][1] and rows[0][5] == "3")
    tab.sees("highwater bridge skip cloud")
    for screen in (390, 844), (1440, 900):
        tab.resize(*screen)
        assert not defects_of(tab, f"{screen[0]}-bridge-rejected")
    tab.go("/")
    assert "`" not in tab.sees("degraded", reason, within=".health")


def test_the_tree_has_a_name_whose_retained_message_was_cleared_before_a_restart(tab, starter):
    own = Brokers.single(starter)
    own.produce("mqtt.messages", [{"key": "lamp", "value": str(n)} for n in range(30)])
    for payload in "on", "":
        assert own.api("mqtt/publish", {"topic": "lamp", "payload": {"text": payload}, "retain": True})[0] == 200
    own.process.kill()
    own.process.spawn()
    own.process.await_start()
    own.ready = own.process.ready
    tab.connect(own.url(1))
    tab.go("/mqtt/tree")
    tab.rows(lambda rows: [(row[0], row[3], row[4]) for row in rows] == [("lamp", "1", "0")])
