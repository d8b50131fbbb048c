"""The files that `highwater secure init` writes work as they are. Only the ports are replaced, by options."""

import functools
import runpy

import confluent_kafka as ck
import kafka
import paho.mqtt.publish

from harness.checks import equal

from ..external import JVM, program
from ..model import Case, sized
from .world import CASES, TIMEOUT_S

LISTENERS = ("--kafka", "SASL_SSL://127.0.0.1:0", "--mqtt-tls", "127.0.0.1:0", "--https", "127.0.0.1:0")
TOPIC = "mqtt.messages"


def use_every_file(binary, files, ready):
    """Each client writes a record whose value is its name. kcat, Java and mosquitto_sub read."""
    bootstrap, port = ready["kafka"], ready["mqtt_tls"].split(":")[1]
    python = runpy.run_path(files / "client_settings.py")
    mosquitto = {"environment": {"XDG_CONFIG_HOME": str(files)}}
    kcat = ["kcat", "-F", files / "client.properties", "-b", bootstrap, "-t", TOPIC]

    program(["mosquitto_pub", "-p", port, "-q", "1", "-r", "-t", "a", "-m", "mosquitto"], **mosquitto)
    equal(program(["mosquitto_sub", "-p", port, "-t", "a", "-C", "1"], **mosquitto), "mosquitto\n", "mosquitto_sub")
    paho.mqtt.publish.single("a", "paho", qos=1, **python["PAHO_MQTT"] | {"port": int(port)})
    program([*kcat, "-P", "-k", "a"], stdin=b"kcat")
    program([binary, "produce", TOPIC, "-k", "a", "--client-config", files / "client.properties", "-b", bootstrap], stdin=b"highwater\n")
    producer = ck.Producer(python["CONFLUENT_KAFKA"] | {"bootstrap.servers": bootstrap})
    producer.produce(TOPIC, b"confluent-kafka", b"a")
    producer.flush(60)
    kafka.KafkaProducer(**python["KAFKA_PYTHON"] | {"bootstrap_servers": bootstrap}).send(TOPIC, b"kafka-python", b"a").get(60)

    names = sorted(["mosquitto", "paho", "kcat", "highwater", "confluent-kafka", "kafka-python"])
    equal(sorted(program([*kcat, "-C", "-e", "-q"]).split()), names, "what kcat reads")
    equal(sorted(program([*JVM, "org.apache.kafka.tools.consumer.ConsoleConsumer", "--bootstrap-server", bootstrap,
                          "--command-config", files / "java.properties", "--topic", TOPIC, "--from-beginning",
                          "--max-messages", str(len(names))], timeout_s=120).split()), names, "what Java reads")


def run(count, launcher):
    files = launcher.directory / "secure"
    program([launcher.binary, "secure", "init", files])
    cluster = launcher.cluster(count, {"group.initial.rebalance.delay.ms": 0}, one_process=True, listeners=(),
                               flags=[*LISTENERS, "--config", files / "broker.toml"])
    use_every_file(launcher.binary, files, cluster.start().brokers[1].ready)


CASES.extend(Case("secure init", sized("the_settings_files_work_unchanged", count), functools.partial(run, count), TIMEOUT_S,
                  slow=count == 1, highwater_only=True) for count in (3, 1))
