"""Distributed Kafka Connect, which keeps connector configs, source offsets and statuses in compacted topics."""

import json
import urllib.error
import urllib.request

from harness import apache_kafka
from harness.checks import equal
from harness.ports import reserve_port

from .deployment import Follower, case

claim = case("connect")


class Worker:
    """A worker with the settings of Kafka's connect-distributed.properties, and `extra_settings`."""

    def __init__(self, deployment, extra_settings=None):
        self.deployment, self.url = deployment, f"http://127.0.0.1:{reserve_port()}"
        settings = {"bootstrap.servers": deployment.bootstrap, "group.id": "connect-cluster", "listeners": self.url,
                    "key.converter": "org.apache.kafka.connect.json.JsonConverter",
                    "value.converter": "org.apache.kafka.connect.json.JsonConverter",
                    "offset.flush.interval.ms": 10_000,
                    # Spares the scan of every class at the start.
                    "plugin.discovery": "service_load", **(extra_settings or {})}
        for store, topic in (("config", "configs"), ("offset", "offsets"), ("status", "status")):
            settings |= {f"{store}.storage.topic": f"connect-{topic}",
                         f"{store}.storage.replication.factor": deployment.count}
        self.process = deployment.run("connect", *apache_kafka.connect_java("org.apache.kafka.connect.cli.ConnectDistributed"),
                                      deployment.properties("connect", settings))

    def request(self, path, put=None):
        """Returns the JSON response of the REST API; retries while the worker starts or rebalances."""

        def attempt():
            request = urllib.request.Request(self.url + path, put and json.dumps(put).encode(),
                                             {"Content-Type": "application/json"}, method="PUT" if put else "GET")
            try:
                with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=100) as response:
                    return json.load(response)
            except urllib.error.HTTPError as error:
                if error.code not in (404, 409, 503):
                    raise AssertionError(f"{path}: HTTP {error.code}: {error.read().decode()}") from None
            except OSError:
                pass
            return None

        return self.deployment.wait(attempt, f"a response to {path}")


@claim
def configs_and_offsets_survive_a_worker_restart(deployment):
    source, sink = deployment.directory / "source.txt", deployment.directory / "sink.txt"
    connectors = {"source": {"connector.class": "FileStreamSource", "file": str(source), "topic": "lines"},
                  "sink": {"connector.class": "FileStreamSink", "file": str(sink), "topics": "lines"}}
    lines = []

    def append(count):
        more = [f"line {number}" for number in range(len(lines), len(lines) + count)]
        lines.extend(more)
        with open(source, "a", encoding="ascii") as file:
            file.write("".join(f"{line}\n" for line in more))

    def check_sink():
        deployment.wait(lambda: sink.exists() and sink.read_text().endswith(f"{lines[-1]}\n"), "the last line")
        equal(sink.read_text().splitlines(), lines, "lines in the sink file")

    append(1_000)
    worker = Worker(deployment)
    worker.request("/health")
    for name, config in connectors.items():
        worker.request(f"/connectors/{name}/config", put=config)
    check_sink()

    # The worker has no local state: without its offsets, the connectors would copy the first lines again.
    worker.process.stop()
    append(1_000)
    worker.process.spawn()
    check_sink()
    topic = Follower(deployment.client, "lines", 1)
    deployment.wait(lambda: len(topic.poll()) >= len(lines), "all records")
    equal([json.loads(one.value)["payload"] for one in topic.records], lines, "records in the topic")
    for name, config in connectors.items():
        equal(worker.request(f"/connectors/{name}/config"), config | {"name": name}, f"config of {name}")
        deployment.wait(lambda: [task["state"] for task in worker.request(f"/connectors/{name}/status")["tasks"]]
                        == ["RUNNING"], f"the status of {name}")
