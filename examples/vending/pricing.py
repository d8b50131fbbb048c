# pricing.py: a Kafka application that adds up the sales and sets the prices.
import json
from collections import defaultdict

from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition

CLUSTER = {"bootstrap.servers": "127.0.0.1:9092,127.0.0.1:9093,127.0.0.1:9094"}
producer = Producer(CLUSTER | {"enable.idempotence": True})
consumer = Consumer(CLUSTER | {"group.id": "pricing", "enable.auto.commit": False})
# The sums are in memory, so each start computes them again from the first record.
consumer.assign([TopicPartition("sales", 0, OFFSET_BEGINNING)])
sales_by_machine = defaultdict(dict)


def send(machine, command):
    # The key is the MQTT topic on which the record is delivered.
    producer.produce("commands", json.dumps(command), key=f"machines/{machine}/commands")
    producer.flush()


def handle(machine, event):
    sales = sales_by_machine[machine]
    match event:
        case {"sale": number, "cents": cents} if number not in sales:  # Skips duplicates.
            sales[number] = cents
            if len(sales) % 10 == 0:
                print(f"{machine}: {len(sales)} sales, {sum(sales.values())} cents")
                send(machine, {"price": 100 + len(sales) // 10})
        case {"closed": True}:
            send(machine, {"total": sum(sales.values())})


while True:
    record = consumer.poll(1)
    if record is None:
        continue
    if record.error():
        print(record.error())
    else:
        handle(record.key().decode().split("/")[1], json.loads(record.value()))
