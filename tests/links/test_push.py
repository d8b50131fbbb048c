"""A gateway pushes the MQTT ledger to Apache Kafka while both are killed and the network is cut."""

import collections
import random
import time

from harness.checks import equal, eventually, same_items
from harness.process import run
from ledgers.book import Book
from ledgers.load import Load
from ledgers.mqtt_book import TOPIC, check_messages
from ledgers.mqtt_load import MqttLoad

from .secured_kafka import PASSWORD, SecuredKafka, contents, read_topic

REMOTE_TOPIC = f"site7.{TOPIC}"
MESSAGES_PER_S = 400


class Destination:
    """The records in Kafka. `first` has the first copy of each, by the origin's partition and offset."""

    def __init__(self, kafka):
        self.first, self.repeat_count = {}, 0
        last_offsets, partitions = {}, collections.defaultdict(set)
        for partition, records in read_topic(kafka.bootstrap, REMOTE_TOPIC)[0].items():
            for record in records:
                key, value, timestamp, headers = contents(record)
                added = {name: text.decode() for name, text in headers if name.startswith("highwater.")}
                _, topic, origin, _ = added["highwater.origin"].split("/")
                equal(topic, TOPIC, "the topic in highwater.origin")
                place = int(origin), int(added["highwater.offset"])
                if place in self.first:
                    self.repeat_count += 1
                    continue
                assert place > last_offsets.get(key, (0, -1)), f"{key}: {place} follows {last_offsets[key]}"
                last_offsets[key] = place
                partitions[key].add(partition)
                self.first[place] = key, value, timestamp, [header for header in headers if header[0] not in added]
        equal([key for key, used in partitions.items() if len(used) > 1], [], "keys in several partitions")


def local_records(gateway):
    records, _ = read_topic(gateway.bootstrap, TOPIC)
    return {(index, record.offset()): contents(record) for index, some in records.items() for record in some}


def await_copies(gateway, kafka):
    """Waits until Kafka has all that the gateway has now."""
    expected = local_records(gateway).keys()
    return eventually(lambda: expected <= (found := Destination(kafka)).first.keys() and found, "all records in Kafka", 120, 1)


def test_a_gateway_pushes_every_mqtt_message_through_kills_and_a_cut_network(launcher, pytestconfig):
    chance = random.Random(pytestconfig.option.seed)
    print(f"seed {pytestconfig.option.seed}")
    kafka = SecuredKafka(launcher)
    kafka.create_topic(REMOTE_TOPIC, 4)
    kafka.allow("TOPIC", REMOTE_TOPIC, "WRITE")
    gateway = launcher.cluster(faults=True, listeners=("kafka", "mqtt")).start()
    load = Load(gateway.bootstrap, Book(), MESSAGES_PER_S)
    mqtt = MqttLoad(load, gateway.brokers)
    mqtt.start()
    run(launcher.binary, "link", "add", "hq", "--to", kafka.address, "--topics", TOPIC, "--prefix", "site7.",
        "--client-config", kafka.properties, "-b", gateway.bootstrap)

    def cut_network():
        kafka.cut()
        time.sleep(4)
        kafka.heal()

    def restart_gateway():
        gateway.stop()
        gateway.start()

    def kill_gateway():
        gateway.kill()
        gateway.start()

    def kill_gateway_without_network():
        kafka.cut()
        time.sleep(1)
        kill_gateway()
        time.sleep(1)
        kafka.heal()

    def inject(*faults):
        for fault in faults:
            time.sleep(chance.uniform(0.5, 2))
            fault()
            found = await_copies(gateway, kafka)
            print(f"{fault.__name__}: {len(found.first)} records, {found.repeat_count} repeated")
        return found

    found = inject(cut_network, kafka.kill_and_restart, restart_gateway, cut_network)
    equal(found.repeat_count, 0, "repeated records without a crash of the gateway")
    inject(kill_gateway, kill_gateway_without_network, kafka.kill_and_restart, kill_gateway)

    load.stop()
    equal(load.book.faults, [], "failures of the clients")
    pushed = await_copies(gateway, kafka).first
    same_items(map(repr, pushed.items()), map(repr, local_records(gateway).items()), "keys, values, timestamps and headers")
    log = {(TOPIC, 0): [(offset, value.decode()) for (_, offset), (_, value, _, _) in sorted(pushed.items())]}
    check_messages(mqtt.book, mqtt.book, log)
    print(mqtt.summary())
    assert PASSWORD not in gateway.brokers[1].log.read_text(), "the broker has logged the password"
