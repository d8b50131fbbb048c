"""`highwater-testkit run` names the cause of each kind of delivery bug first, and advises nothing that is already done."""

import json
import shlex
import subprocess
import sys
import time

import pytest

from .test_run import ARCHIVE_CHECK, EXAMPLES, INPUT, SERVICE, SLOW_FAULTS, in_temporary_directory, kit, python, run  # noqa: F401

CLIENTS = """
settings = {"group.id": "g", "auto.offset.reset": "earliest", "enable.auto.commit": False, "isolation.level": "read_committed"}
consumer = Consumer(brokers | settings | %r)
consumer.subscribe(["orders"])
producer = Producer(brokers | {"enable.idempotence": True} | %r)
def batches():
    while True:
        if orders := [order for order in consumer.consume(10, 0.2) if not order.error()]:
            yield orders
def send(order):
    producer.produce("out", key=order.key(), value=order.value())
def commit(order, step=1):
    consumer.commit(offsets=[TopicPartition("orders", order.partition(), order.offset() + step)], asynchronous=False)
"""
CORRECT = "for orders in batches():\n [*map(send, orders)]; producer.flush(); consumer.commit(asynchronous=False)"
TRANSACTIONS = """
producer.init_transactions()
for orders in batches():
    producer.begin_transaction()
    [*map(send, orders)]
    try:
        producer.send_offsets_to_transaction(consumer.position(consumer.assignment()), consumer.consumer_group_metadata())
        producer.commit_transaction()
    except KafkaException:
        producer.abort_transaction()
"""
ABORT = """
producer = Producer(brokers | {"transactional.id": "upstream"})
producer.init_transactions()
producer.begin_transaction()
producer.produce("orders", key="cancelled", value="order")
producer.flush()
producer.abort_transaction()
"""
AT_LEAST_ONCE = [*SERVICE, "--topic=out", "--at-least-once=orders:out"]
EXACTLY_ONCE = [*SERVICE, "--topic=out", "--exactly-once=orders:out"]


def only(fault):
    others = {"drop-response", "reject", "evict", *SLOW_FAULTS.split(",")} - {fault}
    return "--without=" + ",".join(others)


def service(source, consumer=None, producer=None):
    return python(CLIENTS % (consumer or {}, producer or {}) + source)


def errors(*arguments):
    [seed] = json.loads(run("--format=json", *arguments, code=1))["seeds"]
    return [finding for finding in seed["findings"] if finding["severity"] == "error"]


@pytest.mark.parametrize("arguments, kind, fix", [
    pytest.param([*AT_LEAST_ONCE, *service("for orders in batches():\n consumer.commit(asynchronous=False); [*map(send, orders)]; producer.flush()")],
                 "committed-early", "only after the record is processed", id="commit first"),
    pytest.param([*AT_LEAST_ONCE, *service("for orders in batches():\n for order in reversed(orders): send(order); producer.flush(); commit(order)")],
                 "committed-early", "lowest offset", id="out of order"),
    pytest.param([*AT_LEAST_ONCE, *service("for orders in batches():\n for order in orders: send(order); producer.flush(); commit(order, 0)")],
                 "commit-behind", "plus one", id="off by one"),
    pytest.param([*AT_LEAST_ONCE, *service(CORRECT, {"auto.offset.reset": "latest"})], "skipped", "auto.offset.reset=earliest", id="latest"),
    pytest.param([*AT_LEAST_ONCE, *service(CORRECT.replace("map(send, orders)", "map(send, orders[1:])"))], "skipped", "drops the record", id="dropped"),
])
def test_a_bug_in_the_order_of_requests_needs_no_fault(arguments, kind, fix):
    started = time.monotonic()
    first = errors("--no-faults", *arguments)[0]
    assert (first["kind"], fix in first["fix"], first["fault"]) == (kind, True, None), first
    assert first["cause"] and first["steps"] and time.monotonic() - started < 150


def test_a_reader_of_aborted_records_gets_only_that_advice():
    options = [*EXACTLY_ONCE]
    options[options.index("--setup") + 1] += "; " + shlex.join(python(ABORT)[1:])
    [error] = errors(only("drop-response"), *options, *service(TRANSACTIONS, {"isolation.level": "read_uncommitted"}, {"transactional.id": "t"}))
    assert (error["kind"], error["fix"], error["fault"]) == ("read-aborted", "set isolation.level=read_committed", None)
    page = open(error["timeline"]).read()
    assert page.index("whose transaction is aborted") < page.index('"events":')


def test_an_abort_without_a_rewind_skips_records():
    first = errors(only("reject"), *EXACTLY_ONCE, *service(TRANSACTIONS, None, {"transactional.id": "t"}))[0]
    assert first["kind"] == "skipped" and "seek the consumer back" in first["fix"] and "ILLEGAL_GENERATION" in first["fault"]


def test_a_service_that_ignores_delivery_errors_skips_records():
    first = errors(only("unavailable"), *AT_LEAST_ONCE, *service(CORRECT, None, {"message.timeout.ms": 2000}))[0]
    assert first["kind"] == "skipped" and "handle the error of each send" in first["fix"] and "reject all writes" in first["fault"]


@pytest.mark.parametrize("ending, code, text", [
    ("producer.flush()", 1, "handle the error of each send"),
    ("producer.flush(); raise SystemExit(9)", 3, "warning[not-stored]"),
])
def test_a_producer_that_drops_records_must_not_report_success(ending, code, text):
    assert text in run(only("unavailable"), "--write-outage=4", "--topic=t", *python(f"""
producer = Producer(brokers | {{"enable.idempotence": True, "message.timeout.ms": 1500}})
for number in range(80):
    producer.produce("t", str(number))
    time.sleep(0.1)
{ending}"""), code=code)


@pytest.mark.parametrize("fault, code, text", [("unavailable", 1, "error[not-stored]"), ("stall", 5, "inconclusive[unchecked]")])
def test_an_exit_without_a_flush_does_not_pass(fault, code, text):
    report = run(only(fault), "--write-outage=20", "--topic=t", *python("""
producer = Producer(brokers | {"enable.idempotence": True})
producer.produce("t", "v")
time.sleep(6)"""), code=code)
    assert text in report and "before the program exits" in report


def test_a_row_that_is_inserted_twice_is_explained():
    source = (EXAMPLES / "archive.py").read_text().replace(" PRIMARY KEY", "")
    check = (EXAMPLES / "archive_check.py").read_text().replace("FROM orders", "FROM orders GROUP BY id HAVING count(*) = 1")
    check = shlex.join([sys.executable, "-c", check.replace('"missing"', '"repeated"')])
    first = errors(only(None), *INPUT, "--idle=3", "--kill", f"--check={check}", *python(source), "fixed")[0]
    assert first["kind"] == "check-failed" and "idempotent" in first["fix"] and "kill" in first["fault"]


@pytest.mark.parametrize("mode, code, text", [("early", 1, "acknowledge a message only after"), ("clean", 1, "clean session off"), ("correct", 0, "1 of 1 seed passed")])
def test_an_mqtt_subscriber_is_checked_across_kills(mode, code, text):
    options = "-h $MQTT_HOST -p $MQTT_PORT -q 1 -t m"
    check = r"""jq -r '"\(.id) \(.value)"' $HIGHWATER_RECORDS | while read id value; do grep -qx $value $HIGHWATER_DIR/seen || echo missing $id; done | { ! grep .; }"""
    assert text in run(only(None), f"--setup=mosquitto_sub {options} -c -i s -E; seq 60 | mosquitto_pub {options} -l", "--idle=3", "--kill", f"--check={check}", *python(f"""
import paho.mqtt.client as mqtt
client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, "s", clean_session={mode == "clean"}, manual_ack=True)
inbox = __import__("queue").Queue()
client.on_connect = lambda *_: client.subscribe("m", 1)
client.on_message = lambda _, __, message: inbox.put(message)
client.connect(os.environ["MQTT_HOST"], int(os.environ["MQTT_PORT"]))
client.loop_start()
with open(os.environ["HIGHWATER_DIR"] + "/seen", "ab", buffering=0) as seen:
    while message := inbox.get():
        if {mode == "early"}:
            client.ack(message.mid, 1)
        time.sleep(0.2 if {mode == "early"} else 0)
        seen.write(message.payload + b"\\n")
        if {mode != "early"}:
            client.ack(message.mid, 1)"""), code=code)


def test_a_missing_output_topic_is_named_at_once_and_ends_the_seed():
    arguments = ["-c", "auto.create.topics.enable=false", *INPUT, "--at-least-once=orders:out", *service(CORRECT)]
    with subprocess.Popen(kit(*arguments), text=True, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as child:
        notice = next(line for line in child.stderr if "the topic out does not exist" in line)
        assert child.poll() is None and "--topic out" in notice
        assert "the topic out does not exist" in child.communicate(timeout=120)[0]
    assert child.returncode == 5
