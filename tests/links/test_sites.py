"""The commands that set up a site."""

from harness.checks import equal, eventually
from harness.mqtt.wire import Message
from mosquitto.brokers import highwater

from .test_two_clusters import command


def test_apply_asks_before_it_accepts_another_centre(launcher):
    site, first = highwater(launcher), highwater(launcher, faults=True)
    file = launcher.directory / "site.toml"
    file.write_text(f'[links.hq]\nto = "{first.cluster.bootstrap}"\ntopics = "mqtt.messages"\ndown = "cmd/#"\n')
    command(site, f"apply -f {file}")
    device = site.subscriber("cmd/#")
    first.connect().publish(Message("cmd/first"))
    equal(device.take(1), [Message("cmd/first", qos=2)], "the command right after `apply`")

    first.cluster.stop()
    broker = first.cluster.brokers[1]
    broker.data.rename(broker.data.with_name("replaced"))
    first.cluster.start()
    eventually(lambda: "highwater apply" in str(site.cluster.command("link", "status", "hq", "-b", site.cluster.bootstrap, codes=(0, 1))),
               "the link notices the other cluster", 60)
    assert "come down again" in command(site, f"apply -f {file} --dry-run", code=7)
    command(site, f"apply -f {file} --yes")
    first.connect().publish(Message("cmd/second"))
    equal(device.take(1), [Message("cmd/second", qos=2)], "the command of the new centre")
    equal(command(site, f"apply -f {file}"), "no differences\n", "the next run")


def test_a_corrected_filter_misses_no_command(launcher):
    site, centre = highwater(launcher), highwater(launcher, {"authorizer.enable": "true", "allow.everyone.if.no.acl.found": "true"})
    command(centre, "acl allow * publish,subscribe mqtt:cmd/own/#")
    command(centre, "acl deny * subscribe mqtt:cmd/other/#")
    add = f"link add hq --to {centre.cluster.bootstrap} --topics mqtt.messages --replace --yes --down"
    command(site, f"{add} cmd/other/#")
    assert "blocked" in command(centre, "link sites")
    device, application = site.subscriber("cmd/#"), centre.connect()
    command(site, f"{add} cmd/own/#")
    application.publish(Message("cmd/own/valve"))
    equal(device.take(1), [Message("cmd/own/valve", qos=2)], "the first command")
