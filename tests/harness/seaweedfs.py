"""SeaweedFS, a real S3 server, with one bucket."""

import json
import subprocess
from pathlib import Path
from xml.etree import ElementTree

from .ports import reserve_port
from .process import run

BUCKET = "bucket"
URL = f"s3://{BUCKET}/some/prefix"
KEY_ID, SECRET = "AKIDOFTHEBROKER", "secret/of+the-broker"
KEY_SETTINGS = {"remote.storage.s3.access.key.id": KEY_ID, "remote.storage.s3.secret.access.key": SECRET}
KEY_VARIABLES = {"AWS_ACCESS_KEY_ID": KEY_ID, "AWS_SECRET_ACCESS_KEY": SECRET}
# The broker is no administrator, for whom SeaweedFS would create a missing bucket.
IDENTITIES = [{"name": "admin", "credentials": [{"accessKey": "admin", "secretKey": "adminadmin"}], "actions": ["Admin"]},
              {"name": "broker", "credentials": [{"accessKey": KEY_ID, "secretKey": SECRET}], "actions": ["Read", "Write", "List"]}]
CURL = ["curl", "--silent", "--fail", "--fail-early", "--noproxy", "*", "--max-time", "60", "--aws-sigv4", "aws:amz:us-east-1:s3",
        "--user", "admin:adminadmin", "--header", "x-amz-content-sha256:UNSIGNED-PAYLOAD"]


class SeaweedFs:
    """A running server. `settings` make a broker use it. Keys are relative to the bucket."""

    def __init__(self, launcher, *flags, name="seaweedfs", secret=SECRET):
        cache = run(Path(__file__).parents[1] / "clients/setup", "--only", "seaweedfs", timeout_s=900).strip()
        directory = launcher.directory / name
        directory.mkdir()
        (directory / "s3.json").write_text(json.dumps({"identities": IDENTITIES}).replace(SECRET, secret))
        ports = {f"{server}.{port}": reserve_port() for server in ("master", "volume", "filer", "s3") for port in ("port", "port.grpc")}
        self.endpoint = f"http://127.0.0.1:{ports['s3.port']}"
        self.settings = {"remote.storage.url": URL, "remote.storage.s3.endpoint": self.endpoint, **KEY_SETTINGS,
                         "remote.storage.s3.secret.access.key": secret}
        # Removes the server's sockets, whose paths are fixed, when this process exits.
        sockets = " ".join(f"/tmp/seaweedfs-*-grpc-{port}.sock" for port in ports.values())
        self.cleaner = subprocess.Popen(["sh", "-c", f"read _; rm -f {sockets}"], stdin=subprocess.PIPE, process_group=0)
        self.process = launcher.spawn(
            name, f"{cache}/seaweedfs/bin/weed", f"-logdir={directory}", "server", f"-dir={directory}",
            "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false", "-master.peers=none",
            "-volume.max=32", "-s3", f"-s3.config={directory}/s3.json", "-s3.port.iceberg=0",
            *(f"-{server}.localSocket={directory}/{server}.sock" for server in ("filer", "s3")),
            *(f"-{name}={port}" for name, port in ports.items()), *flags, WEED_MASTER_VOLUME_GROWTH_COPY_1="1")
        self.process.wait_for(lambda: self.curl("", "-XPUT", check=False).returncode == 0, "the bucket")
        # After its first write, the server blocks all others until it has run for 15 s.
        for _ in range(2):
            self.process.wait_for(lambda: self.put("ready", bytes(10_000), check=False).returncode == 0, "a writable volume")

    def address(self, key):
        return f"{self.endpoint}/{BUCKET}/{key}".rstrip("/")

    def curl(self, key, *options, data=b"", check=True):
        return subprocess.run([*CURL, *options, self.address(key)], input=data, capture_output=True, check=check)

    def get(self, key):
        return self.curl(key).stdout

    def put(self, key, data, check=True):
        return self.curl(key, "-XPUT", "-HContent-Type:application/octet-stream", "--data-binary", "@-", data=data, check=check)

    def delete(self, key):
        self.curl(key, "-XDELETE")

    def sizes(self, part=""):
        """Key -> size, for the keys that contain `part`."""
        listing = ElementTree.fromstring(self.curl("", "--get", "-dmax-keys=10000").stdout)
        assert listing.findtext("{*}IsTruncated") == "false", "too many objects for one response"
        return {key: int(it.findtext("{*}Size")) for it in listing.iterfind("{*}Contents") if part in (key := it.findtext("{*}Key"))}
