"""A real Prometheus scrapes three brokers under load, with the generated scrape job and rules.

Checks the metrics, the dashboard's queries and docs/operators/monitoring.md, then kills the controller and expects the alerts.
"""

import json
import re
import time
from pathlib import Path

from harness.mqtt import wire
from harness.mqtt.raw import Raw
from harness.process import run

from .load import ABANDONED_LAG, ODD_GROUP, Load
from .prometheus import Prometheus, get, install, promtool, until

HERE = Path(__file__).resolve().parent
SETTINGS = {"group.initial.rebalance.delay.ms": 0, "log.cleaner.backoff.ms": 500, "default.replication.factor": 3,
            "offsets.topic.num.partitions": 3, "transaction.state.log.num.partitions": 3, "mqtt.max.retained.bytes": 65_536}
NAME = re.compile(r"\bhighwater_\w+")
# What the death of one of three brokers must fire.
OUTAGE = {"HighwaterBrokerDown", "HighwaterBrokerFenced", "HighwaterPartitionsUnderReplicated"}
# These depend on the machine that runs the test.
ENVIRONMENTAL = {"HighwaterDiskAlmostFull", "HighwaterSlowFsync"}


def prepare(launcher):
    """Returns three brokers that are not started, and their HTTP addresses. Each has a TLS listener too."""
    tls, keystore = launcher.directory / "tls", launcher.directory / "keystore.pem"
    run(launcher.binary, "secure", "init", tls)
    keystore.write_text("".join((tls / name).read_text() for name in ("server-key.pem", "server.pem")))
    nodes = launcher.cluster(3, SETTINGS | {"ssl.keystore.location": keystore}, faults=True,
                             listeners=("kafka", "mqtt", "mqtt-tls", "http"))
    return nodes, {number: broker.addresses["http"] for number, broker in nodes.brokers.items()}


def check_load(prometheus):
    """Waits until the metrics show each part of the load."""
    for query in (
        "sum(up) == 3",
        "sum(highwater_healthy) == 3",
        'min(highwater_tolerated_failures{scope="writes"}) == 1',
        "sum(highwater_controller_active) == 1",
        'sum(rate(highwater_received_records_total{protocol="kafka"}[3s])) > 0',
        'sum(rate(highwater_received_records_total{protocol="mqtt"}[3s])) > 0',
        'sum(highwater_cross_protocol_records_total{from="mqtt",to="kafka"}) > 0',
        'sum(highwater_cross_protocol_records_total{from="kafka",to="mqtt"}) > 0',
        "sum(highwater_mqtt_retained_messages) == 1",
        f'sum(highwater_group_lag_records{{group={json.dumps(ODD_GROUP)},topic="backlog"}}) == {ABANDONED_LAG}',
        'sum(highwater_group_lag_seconds{topic="backlog"}) > 0',
        'sum(highwater_partition_high_watermark{topic="backlog"}) == ' + str(ABANDONED_LAG),
        'sum(highwater_group_members{group="live"}) == 1',
        'sum(highwater_transactions_total{outcome="committed"}) == 1',
        "sum(highwater_transactions_open) == 1",
        "sum(highwater_compaction_read_bytes_total - highwater_compaction_written_bytes_total) > 0",
        'sum(highwater_kafka_request_errors_total{api="CreateTopics",error="TOPIC_ALREADY_EXISTS"}) == 1',
        'rate(highwater_kafka_request_errors_total{api="ApiVersions",error="UNSUPPORTED_VERSION"}[3s]) > 0',
        "min(highwater_tls_certificate_expiry_time_seconds) > time()",
        "max(time() - highwater_process_start_time_seconds) < 600",
    ):
        until(f"the query {query} has a result", lambda: prometheus.query(query))


def check_exposition(addresses):
    """Returns the type of each metric that a broker exports now."""
    types = {}
    for address in addresses:
        status, text = get(f"http://{address}/metrics")
        assert status == 200, f"/metrics of {address} returned {status}"
        promtool("check", "metrics", input=text)
        series = [line.rsplit(" ", 1)[0] for line in text.splitlines() if not line.startswith("#")]
        assert len(series) == len(set(series)), f"{address} exports a series twice"
        types.update(re.findall(r"^# TYPE (\w+) (\w+)$", text, re.M))
    return types


def check_documentation(types):
    page = (HERE.parent.parent / "docs/operators/monitoring.md").read_text()
    listed = dict(re.findall(r"^\| `(highwater_\w+)` \| (\w+) \|", page, re.M))
    different = sorted(set(listed.items()) ^ set(types.items()))
    assert not different, f"either only exported or only in docs/operators/monitoring.md: {different}"


def check_queries(prometheus, dashboard, rules):
    """Every metric in a query has been scraped, and every panel has had data."""
    queries = [target["expr"] for panel in dashboard["panels"] for target in panel.get("targets", ())]
    variables = [variable["query"] for variable in dashboard["templating"]["list"]]
    names = set(NAME.findall(" ".join([*queries, *variables, rules])))
    missing = names - set(prometheus.api("label/__name__/values"))
    assert not missing, f"the dashboard or the rules use metrics that do not exist: {sorted(missing)}"
    for query in queries:
        for variable, value in (("$job", "highwater"), ("$instance", ".*"), ("$__rate_interval", "10s")):
            query = query.replace(variable, value)
        found = prometheus.api("query_range", query=query, start=time.time() - 300, end=time.time(), step=1)
        assert found["result"], f"a query of the dashboard has no data: {query}"


def check_paused_peer(nodes, addresses):
    """A scrape succeeds although a leader whose offsets it needs for the lag does not respond."""
    lag = re.compile(r'^highwater_group_lag_records.*topic="backlog"', re.M)
    coordinators = []

    def find_coordinator():
        coordinators[:] = (number for number, it in addresses.items() if lag.search(get(f"http://{it}/metrics")[1]))
        return coordinators

    until("a broker reports the lag on backlog", find_coordinator)
    leader = coordinators[0] % len(addresses) + 1
    nodes.command("cluster", "transfer-leader", "backlog", "0", "--to", str(leader), "-b", nodes.bootstrap)
    nodes.pause(leader)
    try:
        check_exposition([addresses[coordinators[0]]])
    finally:
        nodes.resume(leader)


def health(address):
    status, text = get(f"http://{address}/health")
    return status, {reason["code"] for reason in json.loads(text)["reasons"]}


def check_outage(nodes, addresses, prometheus):
    """Kills the controller, the broker whose death is hardest to report. Returns the metrics' types meanwhile."""
    def firing():
        return {alert["labels"]["alertname"] for alert in prometheus.firing()} - ENVIRONMENTAL

    # The load has reached a limit, which health shows for a minute. Its alert may not fire yet.
    until("/health is ok before the outage", lambda: all(health(it) == (200, set()) for it in addresses.values()), limit_s=120)
    until("no alert fires before the outage", lambda: not firing(), firing)
    instance = prometheus.query("highwater_controller_active == 1")[0]["metric"]["instance"]
    (victim,) = (number for number, address in addresses.items() if address == instance)
    others = [address for address in addresses.values() if address != instance]
    nodes.kill(victim)
    until(f"{sorted(OUTAGE)} fire", lambda: OUTAGE <= firing(), firing)
    summaries = {alert["annotations"]["summary"] for alert in prometheus.firing()}
    for summary in (f"Broker {instance} does not respond to Prometheus.", f"The controller has fenced broker {victim}."):
        assert summary in summaries, f"no alert says {summary!r}: {summaries}"
    for address in others:
        status, codes = health(address)
        assert status == 503 and "fenced_brokers" in codes, f"/health of {address}: {status} {codes}"
    types = check_exposition(others)
    nodes.start(victim)
    until("/health is ok", lambda: all(health(address) == (200, set()) for address in addresses.values()))
    until("no alert fires after the restart", lambda: not firing(), firing)
    return types


def check_bridge(nodes, addresses, binary, prometheus):
    """Only the broker that runs a bridge has its metrics. Returns the metrics' types once one does."""
    run(binary, "config", "set", "mqtt.bridges=unreachable mqtt://127.0.0.1:1 out=up", "-b", nodes.bootstrap)
    until("a broker reports the bridge", lambda: any("bridge_down" in health(address)[1] for address in addresses.values()))
    until("an alert names the reason", lambda: any(
        alert["annotations"]["summary"].startswith("/health reports bridge_down for broker ") for alert in prometheus.firing()))
    return check_exposition(addresses.values())


def check_link(nodes, addresses, binary, prometheus):
    """A link that cannot send its backlog. Returns the metrics' types with it."""
    run(binary, "link", "add", "hq", "--to", "127.0.0.1:1", "--topics", "backlog", "-b", nodes.bootstrap)
    for query in (f"sum(highwater_link_lag_records) == {ABANDONED_LAG}", "max(highwater_link_lag_seconds) > 1",
                  "min(highwater_link_connected) == 0", "rate(highwater_link_bytes_total[10s]) == 0"):
        until(f"the query {query} has a result", lambda: prometheus.query(query))
    until("an alert names the reason", lambda: any(
        alert["annotations"]["summary"].startswith("/health reports link_down for broker ") for alert in prometheus.firing()))
    return check_exposition(addresses.values())


def check_site(nodes, addresses, launcher, prometheus):
    """A site with a command that waits. Returns the metrics' types with it."""
    site = launcher.cluster(1, listeners=("kafka", "mqtt"), faults=True).start()
    run(launcher.binary, "link", "add", "hq", "--to", nodes.bootstrap, "--topics", "mqtt.messages", "--down", "cmd/#", "-b", site.bootstrap)
    until("the site reports", lambda: prometheus.query("highwater_site_lag_records == 0"))
    site.kill()
    run(launcher.binary, "pub", "cmd/valve", "open", "--mqtt", nodes.brokers[1].addresses["mqtt"])
    until("the command waits", lambda: prometheus.query("highwater_site_backlog_commands == 1"))
    return check_exposition(addresses.values())


def check_backups(nodes, addresses, launcher, prometheus):
    """A schedule alerts until it has a store. Returns the metrics' types with a backup and a tiered topic."""
    def is_alerting(name="BackupTooOld"):
        return any(alert["labels"]["alertname"] == f"Highwater{name}" for alert in prometheus.firing())

    store = launcher.directory / "store"
    store.mkdir()
    run(launcher.binary, "config", "set", "backup.interval.ms=3600000", "-b", nodes.bootstrap)
    until("the missing backup alerts", is_alerting)
    run(launcher.binary, "config", "set", f"remote.storage.url=file://{store}", "-b", nodes.bootstrap)
    run(launcher.binary, "topic", "create", "tiered", "-c", "remote.storage.enable=true", "-b", nodes.bootstrap)
    until("a backup completes", lambda: prometheus.query("highwater_backup_age_seconds") and not is_alerting())
    run(launcher.binary, "config", "set", "backup.verify.interval.ms=1000", "-b", nodes.bootstrap)
    until("a verification", lambda: prometheus.query("highwater_backup_verification_age_seconds"))
    manifest = next(store.glob("*/logs/*/backup-*.manifest"))
    intact = manifest.read_bytes()
    manifest.write_bytes(b"damaged")
    until("the damage alerts", lambda: is_alerting("BackupDamaged"))
    manifest.write_bytes(intact)
    until("the alert ends", lambda: not is_alerting("BackupDamaged"))
    assert "local start" in run(launcher.binary, "topic", "describe", "tiered", "-b", nodes.bootstrap).lower()
    return check_exposition(addresses.values())


def exceed_share(nodes):
    """The metric of shares has no series until a principal is limited."""
    client = Raw(nodes.brokers[1].addresses["mqtt"])
    client.connect("greedy")
    client.send(wire.publish(wire.Message("large", bytes(100_000), 0, retain=True)))
    until("a share is exceeded", lambda: any("has reached its share" in it.log.read_text() for it in nodes.brokers.values()))


def test_prometheus_sees_the_load_and_alerts_on_an_outage(launcher):
    install()
    nodes, addresses = prepare(launcher)
    prometheus, rules = Prometheus(launcher), run(launcher.binary, "generate", "alerts")
    promtool("check", "rules", "--lint-fatal", prometheus.write("generated.yml", rules))
    nodes.start()
    prometheus.start(run(launcher.binary, "generate", "scrape", *addresses.values()), rules)
    nodes.await_whole()
    # Before the load, because a backup would wait for its open transaction.
    types = check_backups(nodes, addresses, launcher, prometheus)
    Load(nodes).start()
    check_load(prometheus)
    exceed_share(nodes)
    types |= check_exposition(addresses.values())
    types |= check_outage(nodes, addresses, prometheus)
    check_paused_peer(nodes, addresses)
    types |= check_bridge(nodes, addresses, launcher.binary, prometheus)
    types |= check_link(nodes, addresses, launcher.binary, prometheus)
    types |= check_site(nodes, addresses, launcher, prometheus)
    check_documentation(types)
    check_queries(prometheus, json.loads(run(launcher.binary, "generate", "dashboard")), rules)
    loaded = prometheus.api("rules")["groups"][0]["rules"]
    assert all(rule["health"] == "ok" for rule in loaded), f"a rule cannot be evaluated: {loaded}"
