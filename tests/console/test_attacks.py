"""Hostile names and record contents, and a hostile page on another origin."""

import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from . import wire

# Has no "/", "+" or "#", so that it is also one level of an MQTT topic.
MARKUP = "\"'><img src=x onerror=window.attacked=1>&a=%41?"
HOSTILE = f"{MARKUP}\u202egnp"
SHOWN = f"{MARKUP}\\u202egnp"
SCRIPT = "</pre><script>window.attacked=1</script>\x1b[2J\x00"
URL = "javascript:window.attacked=1"


def prepare(brokers):
    brokers.run("topic", "create", "hostile", "target", "-r", 3)
    brokers.produce(
        "hostile",
        [
            {"key": HOSTILE, "value": SCRIPT, "headers": [{"key": HOSTILE, "value": URL}]},
            {"key": URL, "value": json.dumps({HOSTILE: HOSTILE}, ensure_ascii=False)},
        ],
    )
    for group in (HOSTILE, URL, "__proto__"):
        brokers.run("group", "reset", group, "--topic", "hostile", "--to", "start")
    brokers.run(
        "pub",
        f"{HOSTILE}/{URL}",
        HOSTILE,
        "--retain",
        "--client-id",
        f"{HOSTILE}2",
        "--content-type",
        "text/html",
        "--response-topic",
        URL,
        "-H",
        f"name={HOSTILE}",
    )
    wire.store_sessions(brokers.ready["mqtt"], [(HOSTILE, f"{HOSTILE}/#")])


def test_hostile_names_and_contents_are_shown_as_text(tab, brokers):
    def check(*texts, within="main"):
        text = tab.sees(*texts, within=within)
        assert not set("\u202e\x1b\x00") & set(text + tab.evaluate("document.title")), text
        assert tab.count_of("main img, main script, a[href]:not([href^='#/'])") == 0
        assert tab.evaluate("window.attacked") is None
        tab.check_clean()

    tab.go("/topic", name="hostile", tab="messages", record="0:0", format="text")
    check(SHOWN, URL, "<script>window.attacked=1</script>\\u001b[2J\\u0000", within=".panel")
    tab.save("hostile")
    tab.activate("[data-record='0:1'] a")
    tab.activate("[data-value=json]")
    check("onerror", "\\u202e", within=".payload.json")
    for path, params in [
        ("/topic", {"name": "hostile"}),
        ("/topic", {"name": "hostile", "tab": "groups"}),
        ("/groups", {}),
    ]:
        tab.go(path, **params)
        check(SHOWN, URL, "__proto__")
    # The links lead to the same names.
    tab.activate("a[title*=onerror]")
    check(SHOWN, "High watermark")
    tab.go("/mqtt/sessions", q="onerror")
    tab.activate("a[title*=onerror]")
    check(f"{SHOWN}/#")
    tab.activate("td a")
    check(SHOWN, within=".subscribers")
    tab.activate(".tree a[title*=javascript]")
    check(SHOWN, "text/html", URL, within=".as-mqtt")
    for path, params in [("/topic", {"name": HOSTILE}), ("/topics", {"q": HOSTILE, "sort": "__proto__", "page": "-1"})]:
        tab.go(path, **params)
        check(SHOWN)


def test_a_session_whose_name_cannot_be_typed_can_be_deleted(tab, brokers):
    name = "doomed\u202e"
    wire.store_sessions(brokers.ready["mqtt"], [(name, "doomed/#")])
    tab.go("/mqtt/session", client_id=name)
    tab.enter("#delete", confirm="delete")
    tab.submit()
    assert "doomed" not in brokers.run("session", "list")


def test_the_policy_rejects_markup_even_if_a_page_tried_to_insert_it(tab, brokers):
    error = tab.evaluate(
        "(() => { try { document.createElement('p').innerHTML = '<b>'; } catch (error) { return error.message; } })()"
    )
    assert "TrustedHTML" in error, error
    tab.connect(tab.base)


class BlankPage(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.send_header("Content-Type", "text/html")
        self.end_headers()
        self.wfile.write(b"<!doctype html><body>")

    def log_message(self, *_):
        pass


def test_a_page_on_another_origin_can_neither_read_nor_publish_nor_frame(tab, brokers):
    record = {"topic": "target", "value": {"text": "written"}}
    with ThreadingHTTPServer(("127.0.0.1", 0), BlankPage) as server:
        threading.Thread(target=server.serve_forever, args=[0.05], daemon=True).start()
        tab.open(f"http://127.0.0.1:{server.server_port}/")
        server.shutdown()
    outcomes = tab.evaluate(
        """(async (base, body) => {
        const attempt = (path, options) => fetch(base + path, options).then(response => response.text(), () => "");
        const json = { "Content-Type": "application/json" };
        const texts = [
            await attempt("api/topics"),
            await attempt("api/records?topic=hostile"),
            await attempt("metrics"),
            await attempt("api/records", { method: "POST", body, headers: json }),
            await attempt("api/records", { method: "POST", body, headers: json, mode: "no-cors" }),
            await attempt("api/records", { method: "POST", body: new Blob([body]), mode: "no-cors" }),
            await attempt("api/admin/topics/delete", { method: "POST", body: '{"name":"target"}', headers: json }),
            await attempt("api/admin/topics/delete", { method: "POST", body: '{"name":"target"}', mode: "no-cors" }),
        ];
        const frame = Object.assign(document.createElement("iframe"), { src: base });
        await new Promise(done => { frame.onload = done; document.body.append(frame); });
        return texts;
    })(%s, %s)"""
        % (json.dumps(brokers.url(1)), json.dumps(json.dumps(record)))
    )
    assert outcomes == [""] * 8, outcomes
    (frame,) = tab.call("Page.getFrameTree")["frameTree"]["childFrames"]
    assert frame["frame"]["url"].startswith("chrome-error:"), frame
    assert brokers.consume("target") == []
    # The same request succeeds if it does not come from another origin.
    assert brokers.api("records", record)[0] == 200
    assert len(brokers.consume("target")) == 1
    tab.connect(tab.base)


def test_without_a_login_only_a_local_client_administers(tab, brokers):
    topic = {"name": "guarded"}
    assert brokers.api("admin/topics/create", topic)[0] == 200
    for headers, status, reason in [
        ({"Host": "rebound.example", "Sec-Fetch-Site": "same-origin"}, 403, "DNS rebinding"),
        ({"Origin": "http://127.0.0.1:1"}, 403, "another origin"),
        ({"Content-Type": "text/plain"}, 415, "application/json"),
        ({"Host": "192.0.2.7"}, 403, "console.mode=admin"),
        ({"X-Forwarded-For": "192.0.2.7"}, 403, "console.mode=admin"),
    ]:
        actual, body = brokers.api("admin/topics/delete", topic, headers)
        assert actual == status and reason in body["error"], headers
    assert brokers.api("session", headers={"Host": "192.0.2.7"})[1]["mode"] == "write"
    assert brokers.api("admin/topics/delete?name=guarded")[0] == 405
    assert brokers.api("admin/topics/delete", topic | {"dry_run": True})[0] == 422
    assert brokers.api("admin/topics/delete", topic)[0] == 200
