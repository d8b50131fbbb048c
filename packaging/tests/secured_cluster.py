"""The test of docs/operators/secured-cluster.md."""

import json
import re
import shlex
import ssl

from guide import Guide
from ledger import Ledger
from machine import REPOSITORY, Bridge, Machine, equal, run, set_hosts, until

HOSTS = ["a.example", "b.example", "c.example", "d.example"]


def the_guide_sets_up_grows_and_rotates_a_secured_cluster(base, work):
    bridge, machines = Bridge(), {host: Machine(work, [base]) for host in HOSTS}
    hosts = "".join(f"{bridge.attach(machine.network)} {host}\n" for host, machine in machines.items())
    set_hosts(work, hosts)
    for host, machine in machines.items():
        # Debian's installer maps a machine's own name to this address.
        machine.path("/etc/hosts").write_text(re.sub(rf".* {host}", f"127.0.1.1 {host}", hosts))
        machine.path("/var/log/highwater.log").touch()
        # A data disk that is mounted before the package is installed.
        machine.shell("mkdir -p /var/lib/highwater/lost+found; chmod 700 /var/lib/highwater/lost+found")
        run("cp", REPOSITORY / "packaging/tests/systemctl", machine.path("/usr/local/bin"))
    guide = Guide(work, "secured-cluster.md")
    run("cp", *work.glob("*.deb"), guide.directory)
    cases = "".join(f'root@{host}) {shlex.join(map(str, machine.command(["sh", "-c"])))} "cd /root; ${{*:2}}";; '
                    for host, machine in machines.items())
    guide.shell(f"ssh() {{ case $1 in {cases} *) return 255;; esac; }}")
    try:
        follow(guide, machines)
    except Exception:
        for host, machine in machines.items():
            print(f"--- {host}\n{log(machine)[-3000:]}")
        raise


def log(machine):
    return machine.path("/var/log/highwater.log").read_text()


def follow(guide, machines):
    secure = guide.directory / "secure"
    for heading in "Create the files", "Define the commands", "Start the cluster", "Start the cluster":
        guide.follow(heading)
    bootstrap = re.search("bootstrap.servers=(.*)", (secure / "client.properties").read_text())[1]
    ledger = Ledger(guide, "highwater", bootstrap, [(host, 8883) for host in HOSTS[:3]])
    assert "acl allow" in guide.failure("highwater topic create other --user alice --password-file secure/alice.password")
    guide.shell("highwater consume orders -g alice-1 -e --user alice --password-file secure/alice.password")

    equal(guide.follow("Add a node").count(" live "), 4)
    guide.follow("Add a node")
    assert all(broker["replicas"] for broker in json.loads(guide.shell("highwater cluster status -o json"))["brokers"])
    check_files(secure, machines)

    before = certificates()
    guide.follow("Renew the certificates")
    until("the new certificates", lambda: not before & certificates())

    old_secret = (secure / "cluster.secret").read_text()
    guide.follow("Rotate the cluster secret")
    guide.follow("Rotate the cluster secret")
    equal(guide.remaining, [])
    equal([host for host, machine in machines.items() if "different secret" in log(machine)], [])

    # The old secret no longer admits a node, and the clients do not depend on the first host.
    first = machines[HOSTS[0]]
    first.path("/etc/highwater/cluster.secret").write_text(old_secret)
    first.shell("systemctl restart highwater")
    until("the rejection of the old secret", lambda: "different secret" in log(first))
    ledger.verify()


def certificates():
    return {ssl.get_server_certificate((host, 9092)) for host in HOSTS}


def check_files(secure, machines):
    private = [(secure / name).read_text().strip() for name in ("ca-key.pem", "admin.password")]
    for machine in machines.values():
        equal(machine.shell("stat -c '%U:%G %a %F' /etc/highwater/* | uniq"), "root:highwater 640 regular file\n")
        installed = machine.shell("cat /etc/highwater/*")
        assert not any(secret in installed for secret in private)
    equal(len({machine.path("/etc/highwater/server-key.pem").read_text() for machine in machines.values()}), len(HOSTS))
