"""`highwater-testkit run` with real applications. The checks have unit tests of their own."""

import json
import os
import shlex
import signal
import subprocess
import sys
from pathlib import Path
from xml.etree import ElementTree

import pytest

from clients.cases.external import JVM, NODE_ENVIRONMENT
from harness import process

ROOT = Path(__file__).resolve().parents[2]
EXAMPLES = ROOT / "sim/testkit/examples/run"
INPUT = ["--topic", "orders:2", "--setup", 'seq 100 | sed "s/.*/&:order/" | kcat -P -K: -t orders -b $KAFKA_BOOTSTRAP_SERVERS']
SERVICE = [*INPUT, "--idle", "5", "--match", "key"]
ARCHIVE_CHECK = f"--check={sys.executable} {EXAMPLES}/archive_check.py"
SLOW_FAULTS = "isolate,failover,degrade,unavailable,stall"
# The options, the kinds of findings that name the bug, and a part of their fix.
APPLICATIONS = {
    "orders.py": ([], {"lost"}, "acks=all"),
    "payments.py": ([], {"duplicated"}, "enable.idempotence=true"),
    "meters.js": (["--allow=unchecked"], {"missed"}, "clean session off"),
    "billing.py": ([*SERVICE, "--kill", "--at-least-once", "orders:invoices"], {"committed-early", "skipped"}, "auto-commit"),
    "archive.py": ([*INPUT, "--idle=5", "--kill", ARCHIVE_CHECK], {"check-failed"}, "only after the record is processed"),
    "shipping.py": ([*SERVICE, "--exactly-once", "orders:shipments"], {"zombie"}, "offsets in the transaction"),
    "Receipts.java": ([*SERVICE, "--exactly-once", "orders:receipts"], {"zombie", "processed-twice"}, "exactly_once_v2"),
}
PAYMENTS = [f"--without={SLOW_FAULTS}", "--", sys.executable, EXAMPLES / "payments.py"]


@pytest.fixture(autouse=True)
def in_temporary_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def kit(*arguments, seeds=1):
    return [os.environ["HIGHWATER_TEST_KIT"], "run", f"--seeds={seeds}", *arguments]


def run(*arguments, code, seeds=1):
    done = subprocess.run(kit(*arguments, seeds=seeds), env=process.ENVIRONMENT | NODE_ENVIRONMENT, text=True, capture_output=True, check=False)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout or done.stderr


def python(source):
    prelude = "import os, time\nfrom confluent_kafka import *\nbrokers = {'bootstrap.servers': os.environ['KAFKA_BOOTSTRAP_SERVERS']}\n"
    return ["--", sys.executable, "-c", prelude + source]


def command_of(name):
    path = EXAMPLES / name
    if path.suffix == ".py":
        return [sys.executable, path]
    process.run(ROOT / "tests/clients/setup", "--only", "node" if path.suffix == ".js" else "jars", os.environ["HIGHWATER_CLIENTS"])
    if path.suffix == ".js":
        return ["node", path]
    libraries = JVM[JVM.index("-cp") + 1]
    process.run("javac", "-proc:none", "-cp", libraries, "-d", Path.cwd(), path)
    return [*JVM, "-Djava.io.tmpdir=.", "-cp", f".:{libraries}", path.stem]


@pytest.mark.parametrize("name", APPLICATIONS)
@pytest.mark.parametrize("buggy, required, fixed", [(2, 1, 2), pytest.param(10, 8, 30, marks=pytest.mark.slow)])
def test_the_bug_of_an_application_is_named_and_its_fix_passes(name, buggy, required, fixed):
    options, kinds, fix = APPLICATIONS[name]
    arguments = [*options, "--format=json", "--jobs=5", "--", *command_of(name)]
    named = set()
    for seed in json.loads(run("--output=buggy", *arguments, seeds=buggy, code=1))["seeds"]:
        for finding in seed["findings"]:
            if finding["kind"] in kinds and fix in finding["fix"]:
                assert finding["client"] and finding["records"] and finding["steps"]
                assert '"has_record":true' in Path(finding["timeline"].split("#")[0]).read_text()
                named.add(seed["seed"])
    assert len(named) >= required
    seeds = json.loads(run(*arguments, "fixed", seeds=fixed, code=0))["seeds"]
    warnings = [finding["kind"] for seed in seeds for finding in seed["findings"] if finding["severity"] not in ("info", "allowed")]
    print(f"{name}: named in {len(named)} of {buggy} seeds; fixed: {sum(len(it['faults']) for it in seeds)} faults, warnings: {warnings}")
    assert not warnings


def test_a_compressed_batch_that_is_overtaken_is_reordered():
    assert "error[reordered]" in run(f"--without=drop-response,{SLOW_FAULTS}", "--topic=t", *python("""
producer = Producer(brokers | {"compression.type": "zstd", "batch.num.messages": 5})
for number in range(200):
    producer.produce("t", f"{number:100}")
    time.sleep(0.01)
producer.flush()"""), code=1)


def test_acks_0_loses_records():
    assert "error[lost]" in run("--topic=t", *python("""
producer = Producer(brokers | {"acks": 0})
producer.produce("t", "v")
producer.flush()"""), code=1)


@pytest.mark.parametrize("nodes", [1, 3])
def test_equal_payloads_pass_with_the_defaults_of_kafka(nodes):
    run("--like=kafka", f"--nodes={nodes}", "-c", "replica.lag.time.max.ms=20000", *python("""
from confluent_kafka.admin import AdminClient, ConfigResource
admin = AdminClient(brokers)
[settings] = [it.result() for it in admin.describe_configs([ConfigResource("broker", "1")]).values()]
keys = "durability", "min.insync.replicas", "broker.session.timeout.ms", "replica.lag.time.max.ms"
assert [settings[key].value for key in keys] == ["replicated", "1", "9000", "20000"]
producer = Producer(brokers | {"enable.idempotence": True})
for _ in range(100):
    producer.produce("t", "ping")
    producer.flush()
    time.sleep(0.02)"""), code=0)


def test_a_member_of_the_new_group_protocol_is_evicted():
    source = (EXAMPLES / "billing.py").read_text().replace('"group.id"', '"group.protocol": "consumer", "group.id"')
    options = [*INPUT, "--idle=5", "--exactly-once=orders:invoices", f"--without={SLOW_FAULTS}"]
    report = run(*options, *python(source), "fixed", code=1)
    assert "error[zombie]" in report and "info[redelivered]" in report


@pytest.mark.parametrize("dropped, code, text", [(None, 0, "1 of 1 seed passed"), (b"7", 1, "went past 1 record of orders with no output")])
def test_the_output_of_a_share_group_is_checked(dropped, code, text):
    assert text in run(*SERVICE, "--at-least-once=orders:out", f"--without={SLOW_FAULTS}", *python(f"""
from confluent_kafka.admin import *
admin = AdminClient(brokers)
earliest = ConfigEntry("share.auto.offset.reset", "earliest", incremental_operation=AlterConfigOpType.SET)
[it.result() for it in admin.incremental_alter_configs([ConfigResource("group", "s", incremental_configs=[earliest])]).values()]
producer = Producer(brokers | {{"enable.idempotence": True}})
consumer = ShareConsumer(brokers | {{"group.id": "s"}})
consumer.subscribe(["orders"])
while True:
    for order in consumer.poll(0.5):
        if not order.error() and order.key() != {dropped}:
            producer.produce("out", key=order.key())
    producer.flush()"""), code=code)


@pytest.mark.parametrize("expiry, code, text", [(3600, 0, "1 of 1 seed passed"), (1, 1, "raise the session expiry interval")])
def test_mqtt_5_with_qos_2_misses_messages_only_if_the_session_expires(expiry, code, text):
    source = (EXAMPLES / "meters.js").read_text().replace("qos: 1", "qos: 2").replace("< 100", "< 20")
    options = f"protocolVersion: 5, properties: {{ sessionExpiryInterval: clientId == 'dashboard' ? {expiry} : 3600 }}"
    source = source.replace("{ clientId,", f"{{ {options}, clientId,")
    # The dashboard has to return before the end.
    source = source.replace("await Promise.all", "do await sleep(500); while (!dashboard.connected); await Promise.all")
    report = run("--outage=4", "--allow=unchecked", f"--without={SLOW_FAULTS}" + ",drop-response" * code, "--", command_of("meters.js")[0], "-e", source, "fixed", code=code)
    assert text in report and "republished" not in report and "warning" not in report


@pytest.mark.parametrize("stall, code, text", [("time.sleep(3)", 0, "passed"), ("sys.exit()", 5, "inconclusive[unprocessed]")])
def test_a_service_with_input_left_is_not_idle_and_does_not_pass(stall, code, text):
    source = (EXAMPLES / "billing.py").read_text().replace("consume(10", "consume(50") + f"        {stall}"
    assert text in run(*INPUT, "--idle=0.5", "--no-faults", "--at-least-once=orders:invoices", *python(source), "fixed", code=code)


def test_a_service_behind_a_shell_can_shut_down_and_old_timelines_are_removed():
    run("--", "false", code=3)
    run("--no-faults", "--idle=2", "--", "sh", "-c", '"$@"; true', *python("""
import signal
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
producer = Producer(brokers)
producer.produce("t", "v")
producer.flush()
signal.sigwait([signal.SIGTERM])
time.sleep(1)
print("clean exit")"""), code=0)
    [log] = Path("highwater-report").glob("*.*")
    assert "clean exit" in log.read_text()


def test_a_kill_reaches_a_child_in_another_session():
    # A survivor would keep the lock.
    script = 'setsid flock -n lock sh -c \'"$@"; [ -e second ] || sleep 600\' - "$@"'
    script = f"[ -e lock ] && touch second; {script}; exit $?"
    run("--kill", "--without=drop-response,reject", PAYMENTS[0], "--", "sh", "-c", script, *PAYMENTS[1:], "fixed", code=0)


def test_the_junit_report_has_a_command_that_repeats_the_seed():
    suite = ElementTree.fromstring(run("--format=junit", "--seed", "7", *PAYMENTS, "<a & 'b'>", seeds=2, code=1))
    assert (suite.get("tests"), suite.get("failures"), suite.get("errors")) == ("2", "2", "0")
    repeat = suite[1].find("failure").text.split("repeat:")[1].splitlines()[0]
    assert shlex.split(repeat)[-1] == "<a & 'b'>"
    assert subprocess.run(repeat, shell=True, capture_output=True, text=True, check=False).stderr.endswith("seed 8: findings\n")


@pytest.mark.parametrize("arguments, code, text", [
    (["--allow=duplicated", *PAYMENTS], 0, "allowed[duplicated]"),
    (["--no-faults", *PAYMENTS], 0, 'warning[risky-setting] in 1 seed: client "checkout" produces without idempotence'),
    (["--", "./missing"], 2, "cannot start"),
    (["--", "false"], 3, "the command failed with exit status: 1"),
    (["--", "sh", "-c", "echo why; false"], 3, "| why"),
    (["--no-faults", "--idle=1", *python("import signal; signal.signal(15, lambda *_: os._exit(7)); p = Producer(brokers); p.produce('t'); p.flush(); signal.pause()")], 3, "after SIGTERM"),
    (["--exactly-once=a:a", "--", "true"], 2, "different topics"),
    ([*INPUT, "--no-faults", *python("Producer(brokers).list_topics()")], 5, "nothing was checked"),
    (["--idle=1", "--at-least-once=typo:invoices", "--", sys.executable, EXAMPLES / "billing.py"], 5, "typo does not exist"),
    (["--no-faults", "--check=false", *PAYMENTS], 1, "error[check-failed] in 1 seed: --check failed with exit status: 1"),
    (["--no-faults", "--check=./missing", *PAYMENTS], 3, "--check could not run"),
    (["--no-faults", "--check=test $(grep -c 'payments/0/.*payment ' $HIGHWATER_RECORDS) = 50", *PAYMENTS], 0, "1 of 1 seed passed"),
    ([*INPUT, "--idle=1", "--no-faults", "--", sys.executable, EXAMPLES / "archive.py"], 5, "--check and --kill"),
    ([*INPUT, "--idle=1", "--no-faults", ARCHIVE_CHECK, "--", sys.executable, EXAMPLES / "archive.py"], 5, "add --kill"),
    (["--setup=false", "--", "true"], 3, "--setup failed"),
    (["--timeout=0.2", "--", "sleep", "600"], 4, "did not exit"),
    ([*INPUT, "--duration=0.2", "--", "sleep", "600"], 5, "never connected"),
    (python("Producer(brokers).list_topics()"), 5, "no fault was injected"),
    (["--at-least-once=payments:typo", *PAYMENTS, "fixed"], 5, "typo does not exist"),
])
def test_exit_codes(arguments, code, text):
    assert text in run(*arguments, code=code)


@pytest.mark.timeout(120)
@pytest.mark.parametrize("ending", [signal.SIGINT, signal.SIGKILL, None])
def test_no_child_of_the_command_outlives_the_kit(ending):
    os.mkfifo("pipe")
    script = f"exec >pipe; sleep 600 & (env -i setsid sleep 600 &); sleep 1; echo started; {'wait' if ending else ''}"
    # A shell starts its background jobs, perhaps this suite, with SIGINT ignored.
    child = subprocess.Popen(kit("--", "sh", "-c", script), start_new_session=True, preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL))
    with child, open("pipe") as pipe:
        assert pipe.readline() == "started\n"
        if ending:
            os.killpg(child.pid, ending)
        assert pipe.read() == ""
