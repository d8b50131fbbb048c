"""A cluster to which a site pushes."""

import json

from harness.process import run


def test_the_page_of_the_links_shows_a_site(tab, brokers, launcher):
    site = launcher.cluster(1, listeners=("kafka", "mqtt")).start()
    run(launcher.binary, "link", "add", "hq", "--to", brokers.ready["kafka"], "--topics", "mqtt.messages", "--down", "cmd/#",
        "-b", site.bootstrap)
    tab.go("/links")
    tab.rows(lambda rows: [row[:2] + row[5:6] for row in rows] == [["ANONYMOUS", "Running", "0"]])
    tab.save("links-sites")
    run(launcher.binary, "link", "remove", "hq", "--yes", "-b", site.bootstrap)
    tab.sees("No links")


def test_a_blocked_site_says_what_to_do(tab, brokers, launcher):
    site = launcher.cluster(1, listeners=("kafka", "mqtt")).start()
    brokers.run("topic", "create", "large", "-p", 1, "-c", "max.message.bytes=500")
    run(launcher.binary, "produce", "large", "-b", site.bootstrap, input="".join(map(str, range(2000))))
    run(launcher.binary, "link", "add", "hq", "--to", brokers.ready["kafka"], "--topics", "large", "-b", site.bootstrap)
    tab.go("/links")
    tab.rows(lambda rows: [(row[1], row[3]) for row in rows] == [("Blocked", "1")])
    tab.sees("highwater link status at such a site says what to do")
    tab.save("links-site-blocked")
    run(launcher.binary, "link", "remove", "hq", "--yes", "-b", site.bootstrap)


def test_each_of_many_sites_can_be_reached_and_the_silent_come_first(tab):
    common = {"cluster_id": "c", "link": "hq", "version": "1", "contact_age_ms": 0, "takes_commands": True, "is_commands_exact": True}
    sites = [{**common, "site": f"shop-{n}", "address": f"host-{n}", "state": "silent" if n == 300 else "running"} for n in range(600)]
    tab.load("#/missing")
    tab.evaluate(f"""(original => fetch = async (url, options) => url === 'api/admin/sites'
        ? Response.json({{ sites: {json.dumps(sites)} }}) : original(url, options))(fetch.bind(window)), 0""")
    tab.go("/links")
    tab.rows(lambda rows: [row[:2] + row[3:6] for row in rows[:1]] == [["shop-300", "Silent", "–", "–", "–"]])
    tab.activate(".pager a:last-child")
    tab.sees("shop-599")
    tab.fill("q", "host-42")
    assert "match" not in tab.sees("11 of 600 sites")
    tab.fill("q", "nowhere")
    tab.sees("No sites match")
    tab.load("#/missing")
