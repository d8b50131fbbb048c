"""A Kubernetes control plane on loopback: etcd, kube-apiserver and kube-controller-manager."""

import base64
import json
import os
import secrets
import ssl
import urllib.request

from machine import Process, run

SERVER = "https://127.0.0.1:6443"
CONTROLLERS = "statefulset,job,endpointslice,disruption,serviceaccount,garbagecollector,pvc-protection"
UNVERIFIED = ssl._create_unverified_context()


class ControlPlane:
    """Points KUBECONFIG at itself. Its methods act on the objects of `namespace`."""

    def __init__(self, work, namespace):
        self.namespace, self.token = namespace, secrets.token_hex()
        directory = work / "control-plane"
        directory.mkdir()
        run("mount", "-t", "tmpfs", "tmpfs", directory)
        key, tokens, config = (directory / name for name in ("key.pem", "tokens.csv", "kubeconfig"))
        run("openssl", "genrsa", "-out", key, "2048")
        tokens.write_text(f"{self.token},admin,admin,system:masters\n")
        config.touch(0o600)
        config.write_text(json.dumps({
            "apiVersion": "v1", "kind": "Config", "current-context": "test",
            "clusters": [{"name": "test", "cluster": {"server": SERVER, "insecure-skip-tls-verify": True}}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}]}))
        os.environ.update(KUBECONFIG=str(config), KUBECACHEDIR=str(directory / "cache"), no_proxy="*", NO_PROXY="*")
        Process(["etcd", f"--data-dir={directory}/etcd"])
        server = Process([
            "kube-apiserver", "--etcd-servers=http://127.0.0.1:2379", f"--cert-dir={directory}",
            "--bind-address=127.0.0.1", "--advertise-address=10.9.0.1", f"--token-auth-file={tokens}",
            # On by default since Kubernetes 1.35.
            "--feature-gates=PodTopologyLabelsAdmission=true",
            "--service-cluster-ip-range=10.96.0.0/24", f"--service-account-issuer={SERVER}",
            f"--service-account-key-file={key}", f"--service-account-signing-key-file={key}"])
        server.until("the API server is ready", self.is_ready)
        Process(["kube-controller-manager", f"--kubeconfig={config}", f"--controllers={CONTROLLERS}",
                 "--leader-elect=false", "--secure-port=0"])

    def is_ready(self):
        try:
            return self.request("GET", "/readyz") == b"ok"
        except OSError:
            return False

    def request(self, method, path, body=None):
        content_type = "application/strategic-merge-patch+json" if method == "PATCH" else "application/json"
        request = urllib.request.Request(SERVER + path, body and json.dumps(body).encode(), method=method,
                                         headers={"Authorization": f"Bearer {self.token}", "Content-Type": content_type})
        with urllib.request.urlopen(request, context=UNVERIFIED) as response:
            return response.read()

    def call(self, method, resource, body=None, group=None):
        prefix = f"/apis/{group}/v1" if group else "/api/v1"
        return json.loads(self.request(method, f"{prefix}/namespaces/{self.namespace}/{resource}", body))

    def list(self, resource, group=None):
        return {item["metadata"]["name"]: item for item in self.call("GET", resource, group=group)["items"]}

    def secret(self, name):
        return {key: base64.b64decode(value).decode() for key, value in self.call("GET", f"secrets/{name}")["data"].items()}
