"""Requests and options of the command line that the simulator does not send."""

import json
import shutil
import subprocess

from clients.cases.security import scram
from clients.cases.security.identities import Authority
from harness.checks import equal, eventually
from mosquitto.brokers import highwater

from .commands import await_tiered, await_values, command, result, store_settings
from .secured import Secured


def health(world):
    """The output of `cluster status`, whose exit code depends on the health."""
    line = [world.binary, "cluster", "status", "-o", "json", "-b", world.cluster.bootstrap]
    return subprocess.run(line, capture_output=True, text=True, timeout=60, check=False).stdout


def test_a_copied_data_directory_uploads_only_after_a_take_over(launcher):
    settings = store_settings(launcher)
    original = highwater(launcher, settings)
    command(original, "topic create t -p 1 -c remote.storage.enable=true -c local.retention.ms=100")
    command(original, "produce t", input="a\n")
    await_tiered(original, "t", 1)
    original.cluster.stop()
    copy = highwater(launcher, settings, data=shutil.copytree(original.brokers[0].data, launcher.directory / "copy"))
    command(copy, "produce t", input="b\n")
    eventually(lambda: "object_store_conflict" in health(copy), "the conflict", 60)
    await_tiered(copy, "t", 1)
    command(copy, "backup take-over --yes")
    await_tiered(copy, "t", 2)
    await_values(copy, "t", ["a", "b"])
    eventually(lambda: "object_store_conflict" not in health(copy), "the end of the conflict", 60)


def test_the_owner_selects_the_session_that_is_described_and_deleted(launcher):
    broker = Secured(launcher)
    broker.connect("ann").disconnect()
    assert "no stored session" in broker.command("session describe d --owner bob", code=1)
    assert "no stored session" in broker.command("session delete d --owner bob --yes", code=1)
    [session] = json.loads(broker.command("session describe d --owner ann -o json"))
    equal((session["user"], bool(session["last_disconnect"])), ("ann", True), "the user and the last disconnect")
    broker.command("session delete d --owner ann --yes")
    assert not broker.connect("ann").connack.session_present


def test_setting_the_present_password_again_ends_no_connection(launcher):
    broker = Secured(launcher)
    device, set_password = broker.connect("ann"), "user set ann --new-password-file /dev/stdin"
    broker.command(set_password, input=scram.password_of("ann"))
    for _ in range(2):
        broker.command("user list")
        device.ping()
    broker.command(set_password, input="another")
    equal(device.closed_with(), 0x87, "DISCONNECT")


def test_clients_are_listed_by_client_id_and_disconnected_by_address(launcher):
    world = highwater(launcher)
    first, second = world.connect("first"), world.connect("second")
    equal([it["client_id"] for it in json.loads(command(world, "client list --client-id first -o json"))], ["first"], "the clients")
    command(world, "client disconnect --address {}:{}".format(*first.socket.getsockname()))
    equal(first.closed_with(), 0x98, "DISCONNECT")
    second.ping()


def test_a_link_presents_its_certificate_and_checks_the_host_name_unless_told_not_to(launcher):
    authority = Authority(launcher.directory, "ca")
    # The certificate is for 127.0.0.1.
    hub = highwater(launcher, {
        "listeners": "PLAINTEXT://127.0.0.1:0,SSL://127.0.0.2:0", "ssl.keystore.location": authority.issue("hub"),
        "ssl.truststore.location": authority.certificate, "ssl.client.auth": "required"}, listeners=())
    site, address = highwater(launcher), hub.brokers[0].ready["listeners"]["SSL"]
    command(site, "produce t", input="a\n")
    config = launcher.directory / "hub.properties"
    trust = f"security.protocol=SSL\nssl.truststore.type=PEM\nssl.truststore.location={authority.certificate}\n"
    certificate = f"ssl.keystore.type=PEM\nssl.keystore.location={authority.issue('site')}\n"
    any_host = "ssl.endpoint.identification.algorithm=\n"
    add = f"link add l --to {address} --topics t --client-config {config}"
    config.write_text(trust + certificate)
    assert "subject alternative name" in command(site, add, code=1)
    config.write_text(trust + certificate + any_host)
    command(site, add)
    await_values(hub, "t", ["a"])


def test_a_dry_run_plans_to_move_the_replicas_of_a_decommissioned_broker(launcher):
    world = highwater(launcher, count=3, listeners=("kafka",))
    command(world, "topic create t -p 3 -r 1")
    before = result(world, "topic describe t")[0]["partitions"]
    [on_third] = [it["partition"] for it in before if it["replicas"] == [3]]
    [move] = result(world, "cluster decommission 3 --dry-run")["plan"]["moves"]
    equal((move["topic"], move["partition"], move["from"]), ("t", on_third, [3]), "the move")
    equal(result(world, "topic describe t")[0]["partitions"], before, "the partitions")
