"""Links to and from a mock of Azure Event Hubs."""

import base64
import random

from harness.checks import equal, eventually
from harness.process import run

from .event_hubs import EventHubs
from .secured_kafka import read_topic


def values(bootstrap):
    return sorted(record.value() for records in read_topic(bootstrap, "t")[0].values() for record in records)


def test_a_push_link_learns_the_codec_and_the_request_size_and_waits_while_it_is_throttled(launcher):
    site, store = launcher.cluster().start(), launcher.cluster().start()
    hubs, chance = EventHubs(store.bootstrap), random.Random(1)
    for cluster in (site, store):
        run(launcher.binary, "topic", "create", "t", "--partitions", 8, "-b", cluster.bootstrap)
    lines = [f"{number}:{base64.b64encode(chance.randbytes(3_000)).decode()}\n" for number in range(10_000)]
    run(launcher.binary, "produce", "t", "-K", ":", "-b", site.bootstrap, input="".join(lines))
    hubs.is_throttling = True
    run(launcher.binary, "link", "add", "hub", "--to", hubs.address, "--topics", "t", "-b", site.bootstrap)
    eventually(lambda: hubs.throttled_count > 20, "throttled requests", 60)
    run(launcher.binary, "link", "skip", "hub", "--yes", "-b", site.bootstrap, code=1)
    hubs.is_throttling = False
    expected = values(site.bootstrap)
    eventually(lambda: len(values(store.bootstrap)) >= len(expected), "all records", 120, 1)
    equal(values(store.bootstrap) == expected, True, "each record once")
    assert 1 <= hubs.oversized_count <= 3, f"{hubs.oversized_count} requests were too large"


def test_a_pull_link_is_refused_with_the_request_that_is_missing(launcher):
    site, hubs = launcher.cluster().start(), EventHubs(launcher.cluster().start().bootstrap)
    error = run(launcher.binary, "link", "add", "hub", "--from", hubs.address, "--topics", "*", "-b", site.bootstrap, code=1)
    assert "no usable version of Fetch" in error, error
