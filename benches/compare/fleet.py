"""The fleet rows: a client should cost what it sends and receives, not what the rest of the fleet does.

Each case runs once, on a new broker. The sizes are those of docs/contributors/benchmarking.md, times --fleet-scale.
"""

import contextlib
import functools
import json
import os
import resource
import shutil
import statistics
import sys
import time

from brokers import Failed
from clusters import HighwaterCluster, all_in_sync
from fleet_brokers import brokers, cpu_seconds, cpu_share, crash, memory_mib, received_bytes, serving, settle, written_mb
from fleet_clients import BLOCK_MESSAGES, VERSION, Clients, Telemetry, expect, handshake, random_kilobyte, request
from harness.checks import equal
from harness.loop_device import LoopDevice
from harness.mqtt import wire
from harness.mqtt.raw import Closed
from harness.mqtt.wire import Message
from harness.process import run
from mqtt import measure

NAMES = 100_000
LOG_LENGTHS = (100_000, 1_000_000, 3_000_000, 10_000_000, 30_000_000)
# mosquitto keeps no log, and would take minutes to receive the longest one.
MOSQUITTO_LENGTH_MAX = 1_000_000
RETURNING_DEVICES = 20
VOLUME_MIB, VOLUME_FILLS = 256, 10
STORM_CLIENTS = 10_000
PASSWORD = "fleet-password"
# Time for a broker to return free memory to the system.
RELEASE_SECONDS = 5
GROUP_COUNTS = (1, 200, 5_000)
GROUPS_PER_CONNECTION = 10
UNMATCHED_MESSAGES = 1_000_000
CLUSTER_NODES, CLUSTER_SUBSCRIBERS, CLUSTER_MESSAGES = 6, 64, 50_000
# Number of sites -> number of those that have a device with a given name
SITES = {100: 1, 10: 10}
RETAINED_SUBSCRIBES = 500
SESSION_FILTERS = 2_000
SESSIONS = 100_000
# Linux has 28,232 ephemeral ports by default.
CONNECTIONS_MAX = 25_000


def scaled(bench, size):
    return max(1, round(size * bench.options.fleet_scale))


def command(device):
    return Message(f"cmd/{device}", f"command for {device}".encode())


def return_cost(side, clients, devices):
    """Resumes the sessions one after the other, once the broker is idle."""
    settle(side)
    readings = [cpu_seconds(side)]
    for device in devices:
        client = clients.connect(f"device-{device}", clean=False, present=True)
        expect(client, [command(device)])
        client.disconnect()
        expect(client, [])
        # The broker saves the session after it has closed the connection.
        time.sleep(0.005)
        readings.append(cpu_seconds(side))
    costs = [(after - before) * 1e3 for before, after in zip(readings, readings[1:])]
    return {"cpu_ms": statistics.mean(costs), "max_cpu_ms": max(costs), "earlier_cpu_s": readings[0],
            "anon_mib": memory_mib(side, "RssAnon")}


def fleet_return(bench):
    """A: CPU for a stored session that returns for one command, against the log's length and after kill -9."""
    telemetry = Telemetry(scaled(bench, NAMES))
    for side in brokers(bench):
        lengths = [one for one in LOG_LENGTHS if side.side == "highwater" or one <= MOSQUITTO_LENGTH_MAX]
        devices = range((len(lengths) + 1) * RETURNING_DEVICES)
        *cohorts, last_cohort = (devices[first:first + RETURNING_DEVICES] for first in devices[::RETURNING_DEVICES])
        with serving(side) as clients:
            for device in devices:
                clients.connect(f"device-{device}", command(device).topic, clean=False).disconnect()
            publisher = clients.connect("publisher")
            for previous, length, cohort in zip([0, *lengths], lengths, cohorts):
                # The commands are spread over the log, so most are in segments that may be packed.
                for at, device in enumerate(cohort):
                    publisher.publish(command(device), *([command(last_cohort[at])] if length == lengths[-1] else []))
                    telemetry.send(publisher, scaled(bench, length - previous) // len(cohort))
                figures = return_cost(side, clients, cohort)
                bench.record(f"fleet_return_{length}", side, figures)
            ingest_us = figures["earlier_cpu_s"] / scaled(bench, lengths[-1]) * 1e6
            bench.record("fleet_return", side, figures | {"broker_cpu_us": ingest_us})
            crash(side, clients)
            clients.connect("publisher")
            bench.record("fleet_return_crash", side, return_cost(side, clients, last_cohort))


def fill(clients, volume, size):
    """Publishes `size` bytes, or until the first refusal. A subscriber must get the last message of each block."""
    telemetry = Telemetry(20 * BLOCK_MESSAGES, random_kilobyte)
    publisher, subscriber = clients.connect("publisher"), clients.connect("subscriber", "sample")
    accepted = used = refusals = 0
    begun = time.monotonic()
    try:
        while accepted < size:
            accepted += telemetry.send(publisher, BLOCK_MESSAGES)
            publisher.publish(sample := Message("sample", b"%d" % accepted, 0))
            equal(subscriber.next(), sample, "the sampled message")
            used = max(used, shutil.disk_usage(volume).used)
        # A new stored session needs disk space too.
        late = clients.connect("late", command(0).topic, clean=False)
        publisher.publish(command(0))
        expect(late, [command(0)])
    except (Closed, ConnectionError, TimeoutError) as error:
        print(f"   refused after {accepted / 1e6:.0f} MB: {error}", file=sys.stderr, flush=True)
        refusals = 1
    return {"volumes": accepted / (VOLUME_MIB << 20), "refusals": refusals, "used_mib": used / (1 << 20),
            "mb_s": accepted / 1e6 / (time.monotonic() - begun)}


def fleet_disk(bench):
    """B: QoS 0 messages of ten times the size of a 256 MiB volume. Needs root."""
    for side in brokers(bench):
        with LoopDevice(bench.directory / f"volume-{side.side}", f"{VOLUME_MIB}M") as device:
            # The broker's own log stays off the volume.
            (device.path / "data").mkdir()
            (side.directory / "data").symlink_to(device.path / "data")
            with serving(side) as clients:
                bench.record("fleet_disk", side, fill(clients, device.path, scaled(bench, VOLUME_FILLS * VOLUME_MIB << 20)))


def status(device, text=b"online"):
    return Message(f"status/{device}", text, retain=True)


def storm(bench, row, is_stored=False, has_login=False):
    devices = range(scaled(bench, STORM_CLIENTS))

    def login(device):
        return (f"user-{device}", PASSWORD) if has_login else None

    def script(client, device):
        will = status(device, b"offline") if is_stored else None
        yield from handshake(client, str(device), clean=not is_stored, will=will, login=login(device))
        yield from request(client, wire.subscribe([command(device).topic], 1, 1, VERSION), "SUBACK")
        yield from request(client, wire.publish(status(device), 2, VERSION), "PUBACK")

    for side in brokers(bench):
        if has_login:
            side.require_login([login(device)[0] for device in devices], PASSWORD)
        with serving(side) as clients:
            if has_login and clients.socket().connect("intruder", login=(login(0)[0], "wrong")) == 0:
                raise Failed(f"{side.side} accepted a wrong password")
            operator = clients.connect("operator", login=login(0))
            before, begun = cpu_seconds(side), time.monotonic()
            connected, failed_count = clients.storm(devices, script)
            figures = {"seconds": time.monotonic() - begun, "cpu_s": cpu_seconds(side) - before, "failed": failed_count}
            time.sleep(scaled(bench, RELEASE_SECONDS) if side.side == "highwater" else 0)
            figures |= {"peak_mib": memory_mib(side, "VmHWM"), "rss_mib": memory_mib(side, "VmRSS")}
            operator.publish(*map(command, devices))
            for client in connected:
                expect(client, [command(client.client_id)])
            operator.subscribe("status/#")
            expect(operator, [status(device) for device in devices])
            bench.record(row, side, figures)


def fleet_storm(bench):
    """C: 10,000 clients at once connect, subscribe and publish a retained message: peak memory."""
    storm(bench, "fleet_storm")


def fleet_storm_stored(bench):
    """C: the same with stored sessions and wills."""
    storm(bench, "fleet_storm_stored", is_stored=True)


def fleet_storm_login(bench):
    """C: the same with stored sessions, wills and a user for each client: CPU and failed attempts."""
    storm(bench, "fleet_storm_login", is_stored=True, has_login=True)


def fleet_idle(bench):
    """C: memory for each of 10,000 idle connections."""
    for side in brokers(bench):
        with serving(side):
            measure(bench, "fleet_idle", side, "idle", "--clients", scaled(bench, STORM_CLIENTS))


def deliver_jobs(publisher, members, payload):
    """Sends one message to each group of `members`, which are pairs of a connection and its groups."""
    jobs = [(member, [Message(f"jobs/{group}", payload) for group in groups]) for member, groups in members]
    publisher.publish(*(job for _, own in jobs for job in own))
    for member, own in jobs:
        expect(member, own)


def shared_cost(side, clients, groups, telemetry, count):
    members = [(clients.connect(f"worker-{first}", *(f"$share/group-{group}/jobs/{group}" for group in own)), own)
               for first in groups[::GROUPS_PER_CONNECTION] for own in [groups[first:first + GROUPS_PER_CONNECTION]]]
    publisher = clients.connect("publisher")
    deliver_jobs(publisher, members, b"first")
    time.sleep(3)
    idle_share, before = cpu_share(side, 1), cpu_seconds(side)
    telemetry.send(publisher, count)
    # Shows that groups have passed the telemetry. A message for every group would dominate the measurement.
    deliver_jobs(publisher, members[-1:], b"second")
    after = cpu_seconds(side)
    deliver_jobs(publisher, members, b"third")
    return {"broker_cpu_us": (after - before) / count * 1e6, "idle_percent": idle_share * 100,
            "cpu_ms": (cpu_seconds(side) - after) / len(groups) * 1e3}


def fleet_shared(bench):
    """D: CPU for a message that matches none of 1, 200 and 5,000 shared subscriptions."""
    telemetry = Telemetry(scaled(bench, NAMES))
    for count in GROUP_COUNTS:
        for side in brokers(bench):
            with serving(side) as clients:
                groups, messages = range(scaled(bench, count)), scaled(bench, UNMATCHED_MESSAGES)
                bench.record(f"fleet_shared_{count}", side, shared_cost(side, clients, groups, telemetry, messages))


def first_partition(cluster, topic):
    [described] = json.loads(run(cluster.binary, "topic", "describe", topic, "-o", "json", "-b", cluster.bootstrap))
    return described["partitions"][0]


def fleet_cluster(bench):
    """E: copies of the log that a broker without a replica receives for idle subscribers. Highwater only."""
    bench.stop()
    cluster = HighwaterCluster(bench, "fleet-cluster", count=CLUSTER_NODES, listeners=("kafka", "mqtt"))
    with contextlib.ExitStack() as stack:
        stack.callback(cluster.discard)
        cluster.start()
        clients = {node: stack.enter_context(Clients(broker.addresses["mqtt"])) for node, broker in cluster.nodes.items()}
        cluster.seconds_until(lambda status: len(status["brokers"]) == CLUSTER_NODES, limit=60)
        run(cluster.binary, "cluster", "status", "--wait", 60, "-b", cluster.bootstrap)
        clients[1].connect("first", "first").disconnect()
        cluster.seconds_until(all_in_sync, limit=60)
        messages, retained = (first_partition(cluster, topic) for topic in ("mqtt.messages", "__mqtt_retained"))
        # The leader of the retained messages reads the log for another purpose.
        node = max(set(clients) - {*messages["replicas"], retained["leader"]})
        devices = range(CLUSTER_SUBSCRIBERS)
        subscribers = [clients[node].connect(f"device-{device}", command(device).topic) for device in devices]
        publisher, count = clients[messages["leader"]].connect("publisher"), scaled(bench, CLUSTER_MESSAGES)
        telemetry, before = Telemetry(count, random_kilobyte), received_bytes(cluster.nodes[node].pid)
        size = telemetry.send(publisher, count)
        publisher.publish(*map(command, devices))
        for device, subscriber in zip(devices, subscribers):
            expect(subscriber, [command(device)])
        bench.record("fleet_cluster", cluster, {"copies": (received_bytes(cluster.nodes[node].pid) - before) / size})


def fleet_retained(bench):
    """F: CPU for a SUBSCRIBE to site/+/devN/# among 100,000 retained messages."""
    for sites, matches in SITES.items():
        retained = [Message(f"site/{number % sites}/dev{number // matches}/state", b"%d" % number, 0, True)
                    for number in range(scaled(bench, NAMES))]
        devices = range(len(retained) // matches)
        first, *measured = devices[::max(1, len(devices) // RETAINED_SUBSCRIBES - 1)]
        for side in brokers(bench):
            with serving(side) as clients:
                client = clients.connect("dashboard")
                client.publish(*retained, Message("end"))
                for device in (first, *measured):
                    client.subscribe(f"site/+/dev{device}/#", qos=0)
                    expect(client, retained[device * matches:(device + 1) * matches])
                    if device == first:
                        settle(side)
                        before = cpu_seconds(side)
                bench.record(f"fleet_retained_{sites}", side, {"cpu_ms": (cpu_seconds(side) - before) / len(measured) * 1e3})


def fleet_subscribe(bench):
    """G: bytes written for 2,000 single SUBSCRIBEs of a stored session, and for the same ones again."""
    messages = [Message(f"building/floor-{number % 20}/sensor-{number}/state", b"%d" % number)
                for number in range(scaled(bench, SESSION_FILTERS))]
    for side in brokers(bench):
        with serving(side) as clients:
            client, figures = clients.connect("gateway", clean=False), {}
            settle(side)
            for prefix in ("", "again_"):
                written, cpu = written_mb(side), cpu_seconds(side)
                for message in messages:
                    equal(client.subscribe(message.topic), [1], "SUBACK")
                # Includes the session's next periodic snapshot.
                time.sleep(1.5)
                figures |= {f"{prefix}written_mb": written_mb(side) - written, f"{prefix}cpu_s": cpu_seconds(side) - cpu}
            crash(side, clients)
            clients.connect("publisher").publish(*messages)
            expect(clients.connect("gateway", clean=False, present=True), messages)
            bench.record("fleet_subscribe", side, figures)


def connection_limit():
    """Highwater's share of the descriptors for connections (docs/operators/limits.md), less 300 for other clients.
    A closed connection counts until its session is saved."""
    _, descriptors = resource.getrlimit(resource.RLIMIT_NOFILE)
    return min(CONNECTIONS_MAX, (descriptors - 1_000 - 4 * os.cpu_count()) * 3 // 5 - 300)


def session_command(session):
    """The first message of a backlog, as `highwater-load mqtt resume` expects it."""
    return Message(f"load/device/{session}", bytes(8))


def resume(client, session, has_command=False):
    connack = yield from handshake(client, f"session-{session}", clean=False)
    equal(connack.session_present, True, f"session present for {client.client_id}")
    while has_command and not client.messages:
        yield
    expect(client, [session_command(session)] if has_command else [])


def fleet_crash(bench):
    """100,000 stored sessions, as many as possible connected, through kill -9: memory, and time until all are served."""
    count = scaled(bench, SESSIONS)
    offline = range(count - scaled(bench, connection_limit()))
    online = range(len(offline), count)
    for side in brokers(bench):
        with serving(side) as clients:
            bench.load("mqtt", "store", "--mqtt", side.mqtt, "--sessions", count, "--messages", 0)
            clients.storm(online, resume)
            clients.connect("publisher").publish(*map(session_command, offline))
            settle(side)
            figures = {"connected": len(online), "rss_mib": memory_mib(side, "VmRSS")}
            restarted = crash(side, clients)
            clients.connect("publisher").publish(*map(session_command, online))
            connected, figures["failed"] = clients.storm(online, functools.partial(resume, has_command=True))
            figures["restart_s"] = time.monotonic() - restarted
            bench.load("mqtt", "resume", "--mqtt", side.mqtt, "--sessions", len(offline), "--messages", 1)
            figures |= {"seconds": time.monotonic() - restarted, "cpu_s": cpu_seconds(side), "peak_mib": memory_mib(side, "VmHWM")}
            for client in connected:
                client.ping()
                expect(client, [])
            bench.record("fleet_crash", side, figures)


ROWS = (fleet_return, fleet_disk, fleet_storm, fleet_storm_stored, fleet_storm_login, fleet_idle, fleet_shared,
        fleet_cluster, fleet_retained, fleet_subscribe, fleet_crash)
