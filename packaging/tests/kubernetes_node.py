"""Takes the place of a kubelet, kube-proxy and the cluster's DNS, as far as the Helm chart needs them."""

import collections
import contextlib
import itertools
import os
import random
import re
import shlex
import threading
import time
import traceback
import urllib.request

from containers import publish
from control_plane import UNVERIFIED
from machine import Machine, Process, equal, run

NAME = "node"
# What `Pod` implements, and what only a kubelet can apply.
KNOWN_KEYS = {"name", "command", "env", "ports", "volumeMounts", "livenessProbe", "readinessProbe", "lifecycle",
              "securityContext", "image", "imagePullPolicy", "resources", "terminationMessagePath",
              "terminationMessagePolicy"}


class Node:
    """Runs every pod of the namespace. `history` has all of them, and `endpoints` the ready addresses of each Service."""

    def __init__(self, work, api, image, bridge):
        self.work, self.api, self.image, self.bridge = work, api, image, bridge
        self.history, self.endpoints, self.node_ports, self.errors = {}, {}, {}, []
        # The names of pods that stay pending.
        self.held = set()
        (work / "dns").mkdir()
        api.request("POST", "/api/v1/nodes", {"metadata": {"name": NAME}})
        self.spawn(self.watch)

    def spawn(self, task):
        def guarded():
            try:
                task()
            except Exception as error:
                traceback.print_exc()
                self.errors.append(error)

        threading.Thread(target=guarded, daemon=True).start()

    def pods(self, prefix):
        return [pod for pod in list(self.history.values()) if pod.name.startswith(prefix)]

    def watch(self):
        while True:
            self.route()
            for name, manifest in self.api.list("pods").items():
                uid = manifest["metadata"]["uid"]
                if uid in self.history:
                    self.history[uid].is_deleted = "deletionTimestamp" in manifest["metadata"]
                elif name not in self.held:
                    self.history[uid] = Pod(self, manifest)
                    self.spawn(self.history[uid].run)
            time.sleep(0.5)

    def route(self):
        """Derives names and node ports from the EndpointSlices. A Service's name leads directly to its pods."""
        hosts, endpoints = ["127.0.0.1 localhost\n"], collections.defaultdict(list)
        for part in self.api.list("endpointslices", "discovery.k8s.io").values():
            service = part["metadata"]["labels"]["kubernetes.io/service-name"]
            domain = f"{service}.{self.api.namespace}.svc.cluster.local"
            for endpoint in part["endpoints"] or []:
                if endpoint["conditions"]["ready"]:
                    [address] = endpoint["addresses"]
                    name = f"{endpoint['hostname']}.{domain}" if "hostname" in endpoint else domain
                    hosts.append(f"{address} {name}\n")
                    for port in part["ports"]:
                        endpoints[service, port["name"]].append((address, port["port"]))
        self.endpoints = endpoints
        (self.work / "dns/new").write_text("".join(hosts))
        (self.work / "dns/new").replace(self.work / "dns/hosts")
        for name, service in self.api.list("services").items():
            for port in service["spec"]["ports"]:
                if "nodePort" in port and port["nodePort"] not in self.node_ports:
                    key = self.node_ports[port["nodePort"]] = name, port["name"]
                    # Nothing listens on port 1.
                    publish(port["nodePort"], lambda key=key: random.choice(self.endpoints[key] or [("127.0.0.1", 1)]))


class Pod(Machine):
    """A pod with one container. A broker that exits by itself or fails its liveness probe fails the test."""

    def __init__(self, node, manifest):
        super().__init__(node.work, node.image.layers)
        self.api, self.is_deleted = node.api, False
        self.name, self.spec = manifest["metadata"]["name"], manifest["spec"]
        [self.container] = self.spec["containers"]
        equal(set(self.container) - KNOWN_KEYS, set())
        self.api.call("POST", f"pods/{self.name}/binding", {"metadata": {"name": self.name}, "target": {"name": NAME}})
        self.address = node.bridge.attach(self.network)
        self.mount(node.work / "dns", "/run/dns", "ro")
        self.shell("ln -sf /run/dns/hosts /etc/hosts")
        volumes = {volume["name"]: volume for volume in self.spec["volumes"]}
        for mount in self.container["volumeMounts"]:
            self.mount(self.volume(node.work, volumes[mount["name"]]), mount["mountPath"], "ro" if mount.get("readOnly") else "rw")
        if self.container["securityContext"]["readOnlyRootFilesystem"]:
            self.make_read_only()
        self.environment = dict(node.image.environment)
        for variable in self.container["env"]:
            self.environment[variable["name"]] = self.value(variable)
        # For `kubectl exec`.
        (node.work / f"exec-{self.name}").write_text(f'exec {shlex.join(map(str, self.inside([])))} "$@"')
        self.process = Process(self.inside(map(self.expand, self.container["command"])))

    def inside(self, arguments):
        return self.command(arguments, "{runAsUser}:{runAsGroup}".format(**self.spec["securityContext"]), self.environment)

    def expand(self, text):
        return re.sub(r"\$\$|\$\((\w+)\)", lambda match: self.environment.get(match[1], match[0]) if match[1] else "$", text)

    def value(self, variable):
        match variable:
            case {"value": value}:
                return self.expand(value)
            case {"valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}:
                return self.name
            case {"valueFrom": {"secretKeyRef": {"name": name, "key": key}}}:
                return self.api.secret(name)[key]
        raise AssertionError(f"cannot interpret {variable}")

    def volume(self, work, volume):
        """Returns the volume's directory. It belongs to root and to the pod's fsGroup."""
        directory, source, files = self.directory / f"volume-{volume['name']}", {}, {}
        match volume:
            case {"persistentVolumeClaim": {"claimName": name}}:
                directory = work / self.api.call("GET", f"persistentvolumeclaims/{name}")["metadata"]["uid"]
            case {"configMap": source}:
                files = self.api.call("GET", f"configmaps/{source['name']}")["data"]
            case {"secret": source}:
                files = self.api.secret(source["secretName"])
            case _:
                raise AssertionError(f"cannot interpret {volume}")
        directory.mkdir(exist_ok=True)
        os.chown(directory, 0, self.spec["securityContext"]["fsGroup"])
        directory.chmod(0o2775)
        if "items" in source:
            files = {item["path"]: files[item["key"]] for item in source["items"]}
        for name, content in files.items():
            (directory / name).write_text(content)
            (directory / name).chmod(source["defaultMode"])
        return directory

    def passes(self, probe):
        get = probe["httpGet"]
        [port] = [port["containerPort"] for port in self.container["ports"] if port["name"] == get["port"]]
        url = f"{get['scheme']}://{self.address}:{port}{get['path']}"
        with contextlib.suppress(OSError), urllib.request.urlopen(url, timeout=probe["timeoutSeconds"], context=UNVERIFIED):
            return True
        return False

    def report(self, phase, is_ready):
        ready = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": time.strftime("%FT%TZ", time.gmtime())}
        status = {"phase": phase, "podIP": self.address, "podIPs": [{"ip": self.address}], "conditions": [ready]}
        self.api.call("PATCH", f"pods/{self.name}/status", {"status": status})

    def run(self):
        self.report("Running", False)
        if self.spec["restartPolicy"] == "Never":
            self.report("Failed" if self.process.child.wait() else "Succeeded", False)
        else:
            self.probe_until_deleted()
            deadline = time.monotonic() + self.spec["terminationGracePeriodSeconds"]
            run(*self.inside(self.container["lifecycle"]["preStop"]["exec"]["command"]))
            self.process.stop()
            assert time.monotonic() < deadline, f"{self.name} exceeded its grace period"
            self.api.call("DELETE", f"pods/{self.name}", {"gracePeriodSeconds": 0})
        # As in Kubernetes, the old address no longer responds at all.
        self.network.run("ip", "link", "delete", "eth0")

    def probe_until_deleted(self):
        readiness, liveness = self.container["readinessProbe"], self.container.get("livenessProbe")
        failures, was_ready = readiness["failureThreshold"], False
        for second in itertools.count(1):
            time.sleep(1)
            if self.is_deleted:
                return
            assert self.process.child.poll() is None, f"{self.name} exited:\n{self.process.output()}"
            if liveness and second % liveness["periodSeconds"] == 0:
                assert self.passes(liveness), f"{self.name} is not live"
            if second % readiness["periodSeconds"] == 0:
                failures = 0 if self.passes(readiness) else failures + 1
                if was_ready != (failures < readiness["failureThreshold"]):
                    was_ready = not was_ready
                    self.report("Running", was_ready)
