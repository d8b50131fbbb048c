"""A cluster to which a site pushes."""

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
