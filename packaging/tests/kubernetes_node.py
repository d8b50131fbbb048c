"""Takes the place of a kubelet, kube-proxy, a storage driver and the cluster's DNS, as far as the Helm chart needs them."""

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

# Each has one Node object of the same name.
ZONES = ["zone-a", "zone-b", "zone-c"]
# What `Pod` implements, and what only a kubelet can apply.
KNOWN_KEYS = {"name", "command", "env", "ports", "volumeMounts", "livenessProbe", "readinessProbe", "lifecycle",
              "securityContext", "image", "imagePullPolicy", "resources", "terminationMessagePath",
              "terminationMessagePolicy"}


def quantity(text):
    number, unit = re.fullmatch(r"(\d+)(\D*)", text).groups()
    return int(number) * {"": 1, "m": 0.001, "Mi": 1 << 20, "Gi": 1 << 30}[unit]


class Node:
    """Runs every pod of the namespace. `history` has all of them, and `endpoints` the ready addresses of each Service."""

    def __init__(self, work, api, image, bridge):
        self.work, self.api, self.image, self.bridge = work, api, image, bridge
        self.history, self.endpoints, self.node_ports, self.errors = {}, {}, {}, []
        # The names of pods that stay pending.
        self.held = set()
        (work / "dns").mkdir()
        for zone in ZONES:
            api.request("POST", "/api/v1/nodes", {"metadata": {"name": zone, "labels": {"topology.kubernetes.io/zone": zone}}})
        api.request("POST", "/apis/storage.k8s.io/v1/storageclasses", {
            "metadata": {"name": "tmpfs", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
            "provisioner": "tmpfs", "allowVolumeExpansion": True})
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
            pods = self.api.list("pods")
            self.provision()
            for name, manifest in pods.items():
                uid = manifest["metadata"]["uid"]
                if uid in self.history:
                    self.history[uid].is_deleted = "deletionTimestamp" in manifest["metadata"]
                elif name not in self.held:
                    self.history[uid] = Pod(self, manifest)
                    self.spawn(self.history[uid].run)
            time.sleep(0.5)

    def provision(self):
        """Gives each claim a file system of the requested size."""
        for name, claim in self.api.list("persistentvolumeclaims").items():
            requests, directory = claim["spec"]["resources"]["requests"], self.work / claim["metadata"]["uid"]
            if claim["status"].get("capacity") != requests:
                options = f"size={quantity(requests['storage'])}" + (",remount" if directory.exists() else "")
                run("mount", "--mkdir", "-t", "tmpfs", "-o", options, "tmpfs", directory)
                self.api.call("PATCH", f"persistentvolumeclaims/{name}/status", {"status": {"phase": "Bound", "capacity": requests}})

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
        ordinal = int(manifest["metadata"]["labels"].get("apps.kubernetes.io/pod-index", 1))
        zone = ZONES[(ordinal - 1) % len(ZONES)]
        self.api.call("POST", f"pods/{self.name}/binding", {"metadata": {"name": self.name}, "target": {"kind": "Node", "name": zone}})
        self.labels = self.api.call("GET", f"pods/{self.name}")["metadata"]["labels"]
        self.mount_cgroup(self.container["resources"].get("limits", {}))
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

    def mount_cgroup(self, limits):
        """Shows the limits in the files of cgroups v1 and v2, since the host may have either. Nothing enforces them."""
        files = {"cgroup.controllers": "cpu memory"}
        if "memory" in limits:
            files |= dict.fromkeys(["memory.max", "memory/memory.limit_in_bytes"], quantity(limits["memory"]))
        if "cpu" in limits:
            quota = round(quantity(limits["cpu"]) * 100_000)
            files |= {"cpu.max": f"{quota} 100000", "cpu/cpu.cfs_quota_us": quota, "cpu/cpu.cfs_period_us": 100_000}
        for name, content in files.items():
            path = self.directory / "cgroup" / name
            path.parent.mkdir(exist_ok=True)
            path.write_text(f"{content}\n")
        self.mount(self.directory / "cgroup", "/sys/fs/cgroup", "ro")

    def inside(self, arguments):
        user = "{runAsUser}:{runAsGroup}".format(**self.spec["securityContext"])
        return ["unshare", "--cgroup", *self.command(arguments, user, self.environment)]

    def expand(self, text):
        return re.sub(r"\$\$|\$\((\w+)\)", lambda match: self.environment.get(match[1], match[0]) if match[1] else "$", text)

    def value(self, variable):
        match variable:
            case {"value": value}:
                return self.expand(value)
            case {"valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}:
                return self.name
            case {"valueFrom": {"fieldRef": {"fieldPath": path}}} if path.startswith("metadata.labels['"):
                return self.labels.get(path.split("'")[1], "")
            case {"valueFrom": {"resourceFieldRef": {"resource": "requests.memory", "divisor": "1"}}}:
                return str(quantity(self.container["resources"]["requests"]["memory"]))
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
