"""The test of the Helm chart and of docs/operators/kubernetes.md."""

import json
import re
import time
import urllib.error

import yaml

from control_plane import ControlPlane
from dockerfile import Image
from guide import Guide
from kubernetes_node import Node
from ledger import Ledger
from machine import REPOSITORY, Bridge, equal, run, set_hosts, until

CHART = "packaging/helm/highwater"
UPGRADE = f"helm upgrade highwater {CHART} --reuse-values --wait"
SERVICE_MONITORS = {
    "metadata": {"name": "servicemonitors.monitoring.coreos.com"},
    "spec": {"group": "monitoring.coreos.com", "scope": "Namespaced",
             "names": {"kind": "ServiceMonitor", "plural": "servicemonitors"},
             "versions": [{"name": "v1", "served": True, "storage": True, "schema": {
                 "openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}}]}}


def the_chart_installs_restarts_and_scales_a_cluster(base, work):
    bridge = Bridge()
    set_hosts(work, "127.0.0.1 broker.example\n")
    api = ControlPlane(work, "messaging")
    api.request("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", SERVICE_MONITORS)
    node = Node(work, api, Image(base, work), bridge)
    guide = Guide(work, "kubernetes.md")
    (guide.directory / "packaging").symlink_to(REPOSITORY / "packaging")
    (guide.directory / "values.yaml").write_text(re.search(r"```yaml\n(.*?)```", guide.text, re.S)[1])
    guide.shell(f'kubectl() {{ if [ "$1" = exec ]; then sh {work}/exec-$3 "${{@:5}}"; else command kubectl "$@"; fi; }}')
    try:
        follow(guide, api, node)
        equal(node.errors, [])
    except Exception:
        for pod in node.pods("")[-6:]:
            print(f"--- {pod.name}\n{pod.process.output()[-1500:]}")
        raise


def follow(guide, api, node):
    guide.follow("Secrets")
    check_values(guide)
    guide.follow("Install")
    equal(guide.follow("Administration").count(" live "), 3)
    assert "259200000" in guide.shell("hw config get log.retention.ms -o json")
    check_service_monitor(guide, api, node)
    bootstrap = ",".join(f"broker.example:{port}" for port in (30091, 30092, 30093))
    ledger = Ledger(guide, "hw", bootstrap, [("broker.example", 30883)])

    def starts():
        return [len(node.pods(f"highwater-{id}")) for id in (1, 2, 3)]

    guide.follow("Restarts and upgrades")
    equal(starts(), [2, 2, 2])
    check_disruptions(guide, api, node, ledger)

    # Scaling restarts no other pod, and the Job disconnects no user whose password is unchanged.
    before = starts(), ledger.mqtt_connections
    guide.follow("Adding brokers")
    equal((starts(), ledger.mqtt_connections), before)
    equal([broker["id"] for broker in brokers(guide) if broker["replicas"]], [1, 2, 3, 4])
    guide.failure(f"{UPGRADE} --set replicas=3")
    assert "decommission 4" in node.pods("highwater-check-scale-in")[-1].process.output()
    assert not node.pods("highwater-4")[-1].is_deleted
    guide.follow("Removing brokers")
    equal([broker["id"] for broker in brokers(guide)], [1, 2, 3])
    ledger.verify()

    # After a full stop, all brokers have new addresses and none is ready.
    guide.shell("kubectl delete pod highwater-1 highwater-2 highwater-3")
    await_ready(node, 3)
    guide.shell("hw cluster status --wait 120")
    equal(sorted(ledger.read("orders")), sorted(ledger.produced))

    guide.follow("Recovering from the loss of a majority")
    equal(sorted(ledger.read("orders")), sorted(ledger.produced))
    equal(guide.remaining, [])


def brokers(guide):
    return json.loads(guide.shell("hw cluster status --wait 120 -o json"))["brokers"]


def await_ready(node, count):
    until(f"{count} ready pods", lambda: len(node.endpoints["highwater", "kafka"]) == count)


def check_values(guide):
    """The API server accepts the variants that the guide does not install, and the chart rejects mistakes."""
    version = yaml.safe_load((REPOSITORY / CHART / "Chart.yaml").read_text())["appVersion"]
    equal(guide.shell("highwater --version").split()[1], version)
    guide.shell(f"helm lint --strict {CHART} -f values.yaml")
    template = f"helm template other {CHART} --set image.repository=i,tls.secretName=t,auth.secretName=a"
    for values in ["replicas=1,requireSeparateNodes=false",
                   "replicas=5,storage.className=c,priorityClassName=p,podAnnotations.a=b,image.pullSecrets[0].name=s,"
                   "external.mqtt.enabled=true,external.kafka.enabled=true,external.kafka.host=k-{id}.example"]:
        guide.shell(f"{template} --set '{values}' | kubectl apply --dry-run=server --validate=strict --warnings-as-errors -f -")
    for values, message in [("replicas=2", "tolerate no failure"), ("replica=5", "replica"),
                            ("tls.secretName=", "set tls.secretName"), ("settings.listeners=x", "sets listeners itself"),
                            ("external.kafka.enabled=true,external.kafka.host=k", "must contain {id}")]:
        assert message in guide.failure(f"{template} --set {values}"), values
    checksums = {guide.shell(f"{template} --set 'settings.num\\.partitions={count}' | grep checksum/") for count in (1, 2)}
    equal(len(checksums), 2)


def check_service_monitor(guide, api, node):
    """Scrapes the targets of the ServiceMonitor with its TLS settings and its login."""
    spec = api.list("servicemonitors", "monitoring.coreos.com")["highwater"]["spec"]
    [endpoint] = spec["endpoints"]
    [service] = [service["metadata"] for service in api.list("services").values()
                 if spec["selector"]["matchLabels"].items() <= service["metadata"]["labels"].items()]
    equal(service["labels"][spec["jobLabel"]], "highwater")
    tls, login = endpoint["tlsConfig"], endpoint["basicAuth"]
    ca, user, password = (api.secret(it["name"])[it["key"]] for it in (tls["ca"]["secret"], login["username"], login["password"]))
    (guide.directory / "scrape-ca.pem").write_text(ca)
    targets = node.endpoints[service["name"], endpoint["port"]]
    equal(len(targets), 3)
    for address, port in targets:
        host = f"{tls['serverName']}:{port}"
        scrape = ["curl", "-sS", "--fail", "--cacert", guide.directory / "scrape-ca.pem", "--resolve", f"{host}:{address}",
                  f"{endpoint['scheme']}://{host}{endpoint['path']}"]
        assert "highwater_process_" in run(*scrape, "--user", f"{user}:{password}")
        run(*scrape, code=22)


def check_disruptions(guide, api, node, ledger):
    """While one broker is down, a second one cannot be evicted, and keeps serving if its pod is deleted."""
    def evict(name):
        try:
            return api.call("POST", f"pods/{name}/eviction", {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}})
        except urllib.error.HTTPError as error:
            equal(error.code, 429)

    second, third = (node.pods(f"highwater-{id}")[-1] for id in (2, 3))
    node.held.add(third.name)
    until("the first eviction", lambda: evict(third.name))
    until("the evicted broker stops", lambda: third.process.child.poll() is not None)
    assert not evict(second.name)
    api.call("DELETE", f"pods/{second.name}")
    # Twice as long as the preStop hook takes in a healthy cluster.
    time.sleep(12)
    assert second.process.child.poll() is None, "the preStop hook did not wait"
    ledger.await_progress()
    node.held.clear()
    await_ready(node, 3)
    guide.shell("hw cluster status --wait 120")
    ledger.await_progress()
