"""Connections end when their password changes or an administrator disconnects them."""

import json
import resource

from clients.cases.security import scram
from clients.cases.security.brokers import ADMIN
from clients.cases.security.session import MECHANISM, Session
from harness.checks import equal, eventually, same_items
from harness.kafka import protocol, record_batch
from harness.kafka.connection import Connection
from harness.mqtt.raw import Raw
from harness.mqtt.wire import Message
from harness.process import run

from .world import GREEDY, OTHER, PAYLOAD, World, produce

NOT_AUTHORIZED, ADMINISTRATIVE_ACTION, POLICY_VIOLATION = 0x87, 0x98, 44


def start_three(launcher, faults=False):
    """Brokers with logins and without ACLs. Returns the cluster and the Kafka and MQTT addresses."""
    settings = {"sasl.initial.users": scram.initial_users((ADMIN, GREEDY, OTHER)),
                "listeners": "KAFKA://127.0.0.1:0", "mqtt.listeners": "MQTT://127.0.0.1:0",
                "listener.security.protocol.map": "KAFKA:SASL_PLAINTEXT,MQTT:SASL_PLAINTEXT"}
    cluster = launcher.cluster(3, settings, listeners=(), faults=faults).start()
    return cluster, *([broker.ready["listeners"][name] for broker in cluster.brokers.values()] for name in ("KAFKA", "MQTT"))


def highwater(cluster, line, user=ADMIN, **options):
    config = cluster.brokers[1].log.with_name("client.properties")
    config.write_text(f"bootstrap.servers={cluster.brokers[1].ready['listeners']['KAFKA']}\nsecurity.protocol=SASL_PLAINTEXT\n"
                      f"sasl.mechanism={MECHANISM}\nsasl.username={user}\nsasl.password={scram.password_of(user)}\n")
    return run(cluster.binary, *line.split(), "--client-config", config, **options)


def mqtt(address, client_id, user=GREEDY):
    client = Raw(address)
    equal(client.connect(client_id, login=(user, scram.password_of(user))), 0, "CONNACK")
    return client


def upsertion(password):
    return {"Upsertions": [{"Name": GREEDY, "Mechanism": 1, "Iterations": scram.ITERATIONS, "Salt": b"salt",
                            "SaltedPassword": scram.salted(MECHANISM, password, b"salt")}]}


def test_deleting_a_user_ends_its_idle_waiting_and_blocked_connections(launcher):
    world = World(launcher)
    world.acls.allow(GREEDY, "ALL", f"topic:{OTHER}", "group:g", "mqtt:#")
    idle, polling, blocked, member, joining = (world.kafka() for _ in range(5))
    device, stalled = (mqtt(world.address("MQTT"), name) for name in ("device", "stalled"))
    produce(idle, OTHER, record_batch.batch([record_batch.record(PAYLOAD)]))
    for session, offset in [(polling, 1)] + 60 * [(blocked, 0)]:
        partitions = [{"Partition": 0, "FetchOffset": offset, "PartitionMaxBytes": 1 << 20}]
        session.send("Fetch", 4, {"MaxWaitMs": 600_000, "MinBytes": 1, "Topics": [{"Topic": OTHER, "Partitions": partitions}]})
    join = {"GroupId": "g", "SessionTimeoutMs": 300_000, "RebalanceTimeoutMs": 300_000, "ProtocolType": "test",
            "Protocols": [{"Name": "range", "Metadata": b""}]}
    eventually(lambda: member.call("JoinGroup", 3, **join)["ErrorCode"] == 0, "the first member")
    joining.send("JoinGroup", 3, join)
    stalled.subscribe("t", qos=0)
    device.publish(*30 * [Message("t", PAYLOAD, 1)])
    other = mqtt(world.address("MQTT"), "other", OTHER)
    for line in ("client list", "client disconnect other"):
        assert "cluster" in highwater(world.cluster, line, GREEDY, code=4)

    highwater(world.cluster, f"user delete {GREEDY}")
    equal([it.outcome(10) for it in (idle, polling, joining)], 3 * ["closed"], "the Kafka connections")
    equal(device.closed_with(), NOT_AUTHORIZED, "DISCONNECT")

    def open_count():
        lines = world.http("/metrics").splitlines()
        return sum(int(it.split()[-1]) for it in lines if it.startswith("highwater_connections{") and '"http"' not in it)

    eventually(lambda: open_count() == 1, "the end of the connections that do not read")
    other.ping()


def test_no_broker_lets_a_connection_restore_its_password(launcher):
    cluster, kafka, mqtts = start_three(launcher)
    old = scram.password_of(GREEDY)
    for number, address in enumerate(kafka):
        # Changes its own password, and restores it with a pipelined request.
        session, new = Session(address), f"password-{number}"
        session.log_in(GREEDY, old)
        api = "AlterUserScramCredentials"
        session.send_bytes(b"".join(protocol.data(protocol.request(api, 0, 7, "c", upsertion(it))) for it in (new, old)))
        equal(protocol.response(api, 0, session.read_frame())[1]["Results"][0]["ErrorCode"], 0, "the first response")
        equal(session.outcome(10), "closed", "the second request")
        old = new
    Session(kafka[0]).log_in(GREEDY, old)

    set_password = f"user set {GREEDY} --new-password-file /dev/stdin"
    highwater(cluster, set_password, input=scram.password_of(GREEDY))
    sessions, devices = [Session(it, GREEDY) for it in kafka], [mqtt(it, it) for it in mqtts]
    highwater(cluster, f"{set_password} --grace 1h", GREEDY, input="new")
    for session, device in zip(sessions, devices):
        response = session.call(api, 0, **upsertion(scram.password_of(GREEDY)))
        equal(response["Results"][0]["ErrorCode"], POLICY_VIOLATION, "a change during the grace period")
        device.ping()
    highwater(cluster, f"{set_password} --grace 1s", input="new")
    equal([it.closed_with() for it in devices], 3 * [NOT_AUTHORIZED], "DISCONNECT after the grace period")
    equal([it.outcome(10) for it in sessions], 3 * ["closed"], "the Kafka connections")
    highwater(cluster, f"user set {ADMIN} --new-password-file /dev/stdin", input="own")


def test_clients_are_listed_and_disconnected_on_all_brokers(launcher):
    cluster, kafka, mqtts = start_three(launcher, faults=True)
    sessions = [Session(it, GREEDY, f"127.0.0.{node + 1}") for node, it in enumerate(kafka, 1)]
    devices, other = [mqtt(it, f"d{node}") for node, it in enumerate(mqtts, 1)], mqtt(mqtts[1], "o", OTHER)

    def listed(arguments):
        return [(it["broker"], it["protocol"], it["client_id"]) for it in json.loads(highwater(cluster, f"client list -o json {arguments}"))]

    def disconnect(arguments):
        return [it["disconnected"] for it in json.loads(highwater(cluster, f"client disconnect -o json {arguments}"))]

    same_items(listed(GREEDY), [it for node in (1, 2, 3) for it in ((node, "kafka", "conformance"), (node, "mqtt", f"d{node}"))], "clients")
    equal(listed("--address 127.0.0.3"), [(2, "kafka", "conformance")], "by address")
    equal(listed("--address {}:{} --protocol mqtt".format(*other.socket.getsockname())), [(2, "mqtt", "o")], "by port")
    assert "no connections are selected" in highwater(cluster, "client disconnect", code=2)
    equal(disconnect("--client-id d3"), [0, 0, 1], "by client id")
    equal(disconnect(f"{GREEDY} --protocol mqtt"), [1, 1, 0], "by protocol")
    equal([it.closed_with() for it in devices], 3 * [ADMINISTRATIVE_ACTION], "DISCONNECT")
    eventually(lambda: "client_id=d3, broker_1=0, broker_2=0, broker_3=1" in cluster.brokers[1].log.read_text(), "the audit record")
    other.ping()

    cluster.kill(2)
    for command in ("list", "disconnect"):
        assert "broker 2 did not respond" in highwater(cluster, f"client {command} {GREEDY}", code=1)
    equal([it.outcome(10) for it in sessions], 3 * ["closed"], "the Kafka connections")
    cluster.kill(1, 3)


def test_more_connections_than_a_page_are_listed_and_disconnected(launcher):
    resource.setrlimit(resource.RLIMIT_NOFILE, 2 * resource.getrlimit(resource.RLIMIT_NOFILE)[1:])
    cluster = launcher.cluster().start()
    connections = [Connection(cluster.bootstrap) for _ in range(2_100)]
    for connection in connections:
        connection.call_raw(18, 0)
    addresses = [it["address"] for it in cluster.command("client", "list", "-b", cluster.bootstrap)]
    equal(len(set(addresses)), len(addresses), "distinct addresses")
    assert set(addresses) > {"{}:{}".format(*it.socket.getsockname()) for it in connections}
    # The command's own connection is among them.
    assert cluster.command("client", "disconnect", "ANONYMOUS", "-b", cluster.bootstrap)[0]["disconnected"] > 2_100
    equal({it.outcome(10) for it in connections}, {"closed"}, "the connections")
