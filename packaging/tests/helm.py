"""The test of the Helm chart and of docs/operators/kubernetes.md."""

import json
import re
import sys
import time
import urllib.error
import urllib.parse

import paho.mqtt.publish
import yaml

from containers import publish
from control_plane import ControlPlane
from dockerfile import Image
from guide import Guide
from kubernetes_node import ZONES, Node
from ledger import Ledger
from machine import REPOSITORY, Bridge, equal, run, set_hosts, until

sys.path.append(str(REPOSITORY / "tests"))
from harness.launcher import Launcher
from harness.seaweedfs import KEY_ID, SeaweedFs

VALIDATE = "kubectl apply --dry-run=server --validate=strict --warnings-as-errors -f -"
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
        with Launcher(None) as launcher:
            follow(guide, api, node, launcher)
        equal(node.errors, [])
    except Exception:
        for pod in node.pods("")[-6:]:
            print(f"--- {pod.name}\n{pod.process.output()[-1500:]}")
        raise


def follow(guide, api, node, launcher):
    guide.follow("Secrets")
    check_values(guide)
    check_subchart(guide)
    guide.follow("Install")
    equal(guide.follow("Administration").count(" live "), 3)
    equal(setting(guide, "log.retention.ms"), "259200000")
    check_service_monitor(guide, api, node)
    equal([broker["rack"] for broker in brokers(guide)], ZONES)
    # The guide's CPU limit may exceed the cores of this machine; `check_restore` has a lower one.
    equal(setting(guide, "memory.limit"), str(3 << 30))
    bootstrap = ",".join(f"broker.example:{port}" for port in (30091, 30092, 30093))
    ledger = Ledger(guide, "hw", bootstrap, [("broker.example", 30883)])

    def starts():
        return [len(node.pods(f"highwater-{id}")) for id in (1, 2, 3)]

    check_websocket(ledger)
    guide.follow("Enlarging volumes")
    update_values(guide, storage={"size": "50Gi"})
    equal([volume_size(api, node, id) for id in (1, 2, 3)], [50 << 30] * 3)
    equal(starts(), [1, 1, 1])
    guide.follow("Restarts and upgrades")
    equal(starts(), [2, 2, 2])
    stores = add_object_stores(guide, launcher)
    check_disruptions(guide, api, node, ledger)

    # Scaling restarts no other pod, and the Job disconnects no user whose password is unchanged.
    before = starts(), ledger.mqtt_connections
    guide.follow("Adding brokers")
    equal((starts(), ledger.mqtt_connections), before)
    equal([broker["id"] for broker in brokers(guide) if broker["replicas"]], [1, 2, 3, 4])
    equal(volume_size(api, node, 4), 50 << 30)
    # Brokers 1 and 4 share a zone, and so one replica of each partition.
    first, second, third, fourth = (broker["replicas"] for broker in brokers(guide))
    equal([second, third], [first + fourth] * 2)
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

    check_restore(guide, api, ledger, stores)
    guide.follow("Recovering from the loss of a majority")
    equal(sorted(ledger.read("orders")), sorted(ledger.produced))
    equal(guide.remaining, [])


def brokers(guide):
    return json.loads(guide.shell("hw cluster status --wait 120 -o json"))["brokers"]


def setting(guide, name):
    return json.loads(guide.shell(f"hw config get {name} -o json"))[0]["value"]


def volume_size(api, node, id):
    login = "{username}:{password}".format(**api.secret("highwater-metrics"))
    metrics = node.pods(f"highwater-{id}")[-1].network.get(f"http://{urllib.parse.quote(login, safe=':')}@127.0.0.1:9641/metrics")
    return int(re.search(r"^highwater_disk_total_bytes (.*)", metrics, re.M)[1])


def update_values(guide, **values):
    path = guide.directory / "values.yaml"
    path.write_text(yaml.safe_dump(yaml.safe_load(path.read_text()) | values))


def await_ready(node, count):
    until(f"{count} ready pods", lambda: len(node.endpoints["highwater", "kafka"]) == count)


def check_values(guide):
    """The API server accepts the variants that the guide does not install, and the chart rejects mistakes."""
    version = yaml.safe_load((REPOSITORY / CHART / "Chart.yaml").read_text())["appVersion"]
    equal(guide.shell("highwater --version").split()[1], version)
    guide.shell(f"helm lint --strict {CHART} -f values.yaml")
    template = f"helm template other {CHART} --set image.repository=i,tls.secretName=t,auth.secretName=a"
    minimal = "replicas=1,requireSeparateNodes=false,serviceAccount.create=false,resources=null,storage.className=c"
    assert "serviceaccount" not in guide.shell(f"{template} --set {minimal} | {VALIDATE}")
    for values, message in [("replicas=2", "tolerate no failure"), ("replica=5", "replica"),
                            ("serviceAccount.anotations.a=b", "anotations"), ("resources.limit.cpu=1", "'limit'"),
                            ("backupStorage.secret=s", "'secret'"), ("backupStorage.secretName=s", "set backupStorage.url"),
                            ("racks[0]=a", "a rack for each"), (r"'podLabels.app\.kubernetes\.io/component=a'", "selects its pods"),
                            ("tls.secretName=", "set tls.secretName"), ("settings.listeners=x", "sets listeners itself"),
                            ("external.kafka.enabled=true,external.kafka.host=k", "must contain {id}")]:
        assert message in guide.failure(f"{template} --set {values}"), values
    checksums = {guide.shell(f"{template} --set 'settings.num\\.partitions={count}' | grep checksum/") for count in (1, 2)}
    equal(len(checksums), 2)


def check_subchart(guide):
    """The values of a parent chart reach the objects, and the API server accepts those."""
    path = REPOSITORY / "packaging/tests/parent-values.yaml"
    values = yaml.safe_load(path.read_text())["highwater"]
    chart = "{apiVersion: v2, name: parent, version: 1.0.0, dependencies: [{name: highwater, version: '*', condition: highwater.enabled}]}"
    guide.shell(f'mkdir -p parent/charts; cp -r {CHART} parent/charts; echo "{chart}" >parent/Chart.yaml')
    template = f"helm template umbrella parent -f {path}"
    assert "sidecar" in guide.failure(f"{template} --set highwater.sidecar=a")
    output = guide.shell(f"{template} | {VALIDATE} -o json")
    assert "umbrella" not in output, "an object ignores fullnameOverride"
    objects = {(it["kind"], it["metadata"]["name"]): it for it in json.loads(output)["items"]}
    stateful_set = objects["StatefulSet", "queue"]["spec"]
    broker, job = stateful_set["template"], objects["Job", "queue-provision"]["spec"]["template"]
    [claim], kafka, mqtt = stateful_set["volumeClaimTemplates"], objects["Service", "queue-kafka-5"], objects["Service", "queue-mqtt"]
    for it in *objects.values(), broker, job:
        equal((it["metadata"]["labels"]["team"], it["metadata"]["annotations"]["owner"]), ("a", "b"))
    for name, it in {"broker": broker, "job": job, "claim": claim, "k-5": kafka, "mqtt": mqtt,
                     "service": objects["Service", "queue"], "account": objects["ServiceAccount", "account"]}.items():
        equal(it["metadata"]["annotations"]["of"], name)
    equal([it["spec"]["loadBalancerSourceRanges"] for it in (kafka, mqtt)], [["10.1.0.0/16"], ["10.2.0.0/16"]])
    equal(claim["spec"]["storageClassName"], "fast")
    for pod in broker, job:
        spec, container = pod["spec"], pod["spec"]["containers"][0]
        equal(pod["metadata"]["labels"]["network"], "c")
        for key in "nodeSelector", "tolerations", "priorityClassName":
            equal(spec[key], values[key])
        equal(spec["affinity"]["nodeAffinity"], values["affinity"]["nodeAffinity"])
        equal((spec["serviceAccountName"], spec["imagePullSecrets"]), ("account", [{"name": "own"}, {"name": "shared"}]))
        equal((container["image"], container["securityContext"]["runAsUser"]), ("mirror.example/highwater:t", 7))
    equal(job["spec"]["containers"][0]["resources"]["limits"], {"memory": "1Gi"})
    spec = broker["spec"]
    equal([it["name"] for it in spec["initContainers"] + spec["containers"]], ["init", "broker", "sidecar"])
    equal(spec["containers"][0]["envFrom"], values["extraEnvFrom"])
    assert "MEMORY_REQUEST" not in [it["name"] for it in spec["containers"][0]["env"]], "it would override `settings`"
    [terms] = spec["affinity"]["podAntiAffinity"].values()
    equal([(it["topologyKey"], it["labelSelector"] == stateful_set["selector"]) for it in terms + spec["topologySpreadConstraints"]],
          [("shelf", False), ("kubernetes.io/hostname", True), ("room", True)])


def check_websocket(ledger):
    def send(payload, password):
        paho.mqtt.publish.single("devices/browser", payload, qos=1, hostname="broker.example", port=30884, transport="websockets",
                                 tls={"ca_certs": ledger.ca}, auth={"username": "alice", "password": password})

    send("over WebSocket", ledger.password)
    assert "over WebSocket" in [value for _, value in ledger.read("mqtt.messages")]
    try:
        send("without a login", "wrong")
    except paho.mqtt.MQTTException:
        return
    raise AssertionError("the WebSocket listener accepted a wrong password")


def add_object_stores(guide, launcher):
    """Starts two S3 servers with different credentials, and tiers the ledger's topic."""
    values, stores = yaml.safe_load(re.search(r"## Object store.*?```yaml\n(.*?)```", guide.text, re.S)[1]), {}
    for name, key in ("tier", "remoteStorage"), ("backup", "backupStorage"):
        stores[name] = SeaweedFs(launcher, name=name, secret=f"secret-of-{name}")
        port = int(stores[name].endpoint.split(":")[-1])
        publish(port, lambda port=port: ("127.0.0.1", port), "10.9.0.1")
        values[key] |= {"url": f"s3://bucket/{name}", "endpoint": f"http://10.9.0.1:{port}"}
        (guide.directory / f"secure/{name}.env").write_text(f"AWS_ACCESS_KEY_ID={KEY_ID}\nAWS_SECRET_ACCESS_KEY=secret-of-{name}\n")
    update_values(guide, **values)
    guide.follow("Object store")
    assert "secret-of-" not in guide.shell("helm get all highwater")
    guide.shell("hw topic alter orders -c remote.storage.enable=true -c segment.ms=30000")
    until("a tiered object", lambda: stores["tier"].sizes("tier-"))
    return stores


def check_restore(guide, api, ledger, stores):
    """Restores after the loss of all volumes, into a release with the values that the first one did not cover."""
    guide.follow("Protect the data")
    assert stores["backup"].sizes("backup/")
    messages = sorted(ledger.read("mqtt.messages"))
    guide.shell("helm uninstall highwater; kubectl delete pvc --all; kubectl create configmap extra --from-literal=file=mounted")
    until("the pods are gone", lambda: not any(f"highwater-{id}" in api.list("pods") for id in (1, 2, 3)))
    update_values(guide, racks=["r1", "r2", "r3"], resources={"requests": {"memory": "1Gi"}, "limits": {"cpu": 1}},
                  extraEnv=[{"name": "HIGHWATER_NUM_PARTITIONS", "value": "7"}],
                  extraVolumes=[{"name": "extra", "configMap": {"name": "extra"}}],
                  extraVolumeMounts=[{"name": "extra", "mountPath": "/extra"}])
    guide.follow("Restore")
    equal(sorted(ledger.read("orders")), sorted(ledger.produced))
    equal(sorted(ledger.read("mqtt.messages")), messages)
    equal(len({broker["replicas"] for broker in brokers(guide)}), 1)
    guide.shell("hw backup create; hw backup verify")
    equal([broker["rack"] for broker in brokers(guide)], ["r1", "r2", "r3"])
    equal([setting(guide, name) for name in ("memory.limit", "num.threads", "num.partitions")], [str(768 << 20), "1", "7"])
    equal(guide.shell("kubectl exec -i highwater-1 -- cat /extra/file"), "mounted")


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
