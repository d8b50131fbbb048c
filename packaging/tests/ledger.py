"""A Kafka producer and an MQTT publisher that record their acknowledgements, and the check of the log against them."""

import itertools
import json
import queue
import threading
import time

import confluent_kafka
import paho.mqtt.client as mqtt

from machine import TIMEOUT_S, equal, until

PARTITIONS = 12
# It includes the clients' own backoff, on a busy machine.
PAUSE_S_MAX = 15


class Ledger:
    """Writes as the guides' user `alice`. `admin` is the command that runs `highwater` as a super user."""

    def __init__(self, guide, admin, bootstrap, mqtt_addresses):
        self.guide, self.admin = guide, admin
        self.ca = str(guide.directory / "secure/ca.pem")
        self.password = (guide.directory / "secure/alice.password").read_text().strip()
        self.produced, self.published, self.errors = [], [], []
        self.times = {"Kafka": [], "MQTT": []}
        self.mqtt_connections = 0
        self.stopping = threading.Event()
        guide.shell(f"{admin} topic create orders --partitions {PARTITIONS}")
        self.threads = [threading.Thread(target=self.produce, args=[bootstrap], daemon=True),
                        threading.Thread(target=self.publish, args=[mqtt_addresses], daemon=True)]
        for thread in self.threads:
            thread.start()
        self.await_progress()

    def await_progress(self):
        now = time.monotonic()
        for name, times in self.times.items():
            until(f"an acknowledgement over {name}", lambda: times and times[-1] > now)

    def produce(self, bootstrap):
        producer = confluent_kafka.Producer({
            "bootstrap.servers": bootstrap, "security.protocol": "SASL_SSL", "ssl.ca.location": self.ca,
            "ssl.endpoint.identification.algorithm": "https", "sasl.mechanism": "SCRAM-SHA-512",
            "sasl.username": "alice", "sasl.password": self.password, "enable.idempotence": True,
            "reconnect.backoff.max.ms": 1000, "socket.connection.setup.timeout.ms": 3000, "log_level": 0})

        def delivered(error, message):
            if error:
                self.errors.append(error)
            else:
                self.produced.append((message.partition(), message.value().decode()))

        numbers = itertools.count()
        while not self.stopping.wait(0.2):
            for partition in range(PARTITIONS):
                producer.produce("orders", str(next(numbers)), partition=partition, on_delivery=delivered)
            # A pause of any partition is a pause of the producer.
            producer.flush()
            self.times["Kafka"].append(time.monotonic())

    def publish(self, addresses):
        numbers = itertools.count()
        for address in itertools.cycle(addresses):
            if self.stopping.wait(0.1):
                return
            # MQTT 3.1.1 has no negative PUBACK.
            client, events = mqtt.Client(protocol=mqtt.MQTTv311), queue.SimpleQueue()
            client.on_connect = client.on_publish = lambda *_: events.put(None)
            client.tls_set(self.ca)
            client.username_pw_set("alice", self.password)

            def await_response():
                while events.empty():
                    if client.loop() != mqtt.MQTT_ERR_SUCCESS:
                        raise ConnectionError
                events.get()

            try:
                client.connect(*address, keepalive=5)
                await_response()
                self.mqtt_connections += 1
                while not self.stopping.wait(0.1):
                    value = str(next(numbers))
                    client.publish("devices/a", value, qos=1)
                    await_response()
                    self.published.append(value)
                    self.times["MQTT"].append(time.monotonic())
            except OSError:
                continue

    def read(self, topic):
        lines = self.guide.shell(f"{self.admin} consume {topic} --offset start -e -o jsonl").splitlines()
        return [(record["partition"], record["value"]) for record in map(json.loads, lines)]

    def verify(self):
        """Every acknowledged record is in the log once and in order, and neither client had to wait for long."""
        self.await_progress()
        self.stopping.set()
        for thread in self.threads:
            thread.join(TIMEOUT_S)
        equal(self.errors, [])
        stored, produced = (sorted(records, key=lambda record: record[0])
                            for records in (self.read("orders"), self.produced))
        equal(stored, produced)
        acknowledged = set(self.published)
        equal([value for _, value in self.read("mqtt.messages") if value in acknowledged], self.published)
        for (name, times), records in zip(self.times.items(), (self.produced, self.published)):
            pause = max(after - before for before, after in itertools.pairwise(times))
            print(f"       {name}: {len(records)} records verified; the longest pause was {pause:.1f} s")
            assert pause < PAUSE_S_MAX
