# machines.py: three vending machines that speak MQTT.
import itertools
import json
import random
import secrets
import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from queue import Queue

from paho.mqtt.client import CallbackAPIVersion, Client

stopping = threading.Event()


def record(file_name, topic, payload):
    """Keeps a local copy of a message, for check.sh."""
    with open(file_name, "a") as file:
        file.write(f"{topic} {payload}\n")


class Machine:
    def __init__(self, place):
        self.name = f"{place}-{secrets.token_hex(2)}"  # Each run has new machines.
        self.price = 100
        self.ports = itertools.cycle([1883, 1884, 1885])
        self.acks = threading.Semaphore(0)
        self.totals = Queue()
        # A persistent session: commands wait while the machine is offline.
        self.client = Client(CallbackAPIVersion.VERSION2, self.name, clean_session=False)
        self.client.on_connect = self.on_connect
        self.client.on_message = self.on_command
        self.client.on_publish = lambda *_: self.acks.release()
        self.client.on_disconnect = self.client.on_connect_fail = self.try_next_broker

    def try_next_broker(self, *_):
        self.client.connect_async("127.0.0.1", next(self.ports))

    def on_connect(self, client, userdata, flags, reason, properties):
        print(f"{self.name} connects to port {client.port}: {reason}\n", end="")
        client.subscribe(f"machines/{self.name}/commands", qos=1)

    def on_command(self, client, userdata, message):
        record("commands.txt", message.topic, message.payload.decode())
        match json.loads(message.payload):
            case {"price": cents}:
                self.price = max(self.price, cents)  # An old command may be repeated.
            case {"total": cents}:
                self.totals.put(cents)

    def publish(self, event):
        """Returns when a broker has acknowledged the event."""
        topic = f"machines/{self.name}/sales"
        record("sales.txt", topic, json.dumps(event))
        self.client.publish(topic, json.dumps(event), qos=1)
        self.acks.acquire()

    def run(self):
        self.try_next_broker()
        self.client.loop_start()
        cash = []
        while not stopping.wait(random.uniform(0, 0.2)):
            cash.append(self.price)
            self.publish({"sale": len(cash), "cents": cash[-1]})
        self.publish({"closed": True})
        missing = sum(cash) - self.totals.get()
        return f"{self.name} took {sum(cash)} cents, {missing} unaccounted for"


signal.signal(signal.SIGINT, lambda *_: stopping.set())
with ThreadPoolExecutor() as threads:
    for report in threads.map(Machine.run, map(Machine, ["lobby", "gym", "station"])):
        print(report)
