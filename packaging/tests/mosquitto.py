"""Follows docs/users/from-mosquitto.md with the Debian package."""

import re

from debian import DATA, SETTINGS, UNIT, Service, record_systemd_calls
from machine import REPOSITORY, Machine, Process, equal, run

FILES = "/etc/highwater/highwater.imported"
CONFIGURATION = """
user root
persistence true
persistence_location {root}/var/lib/mosquitto/
password_file {root}/etc/mosquitto/passwd
listener 1883
listener 8883
certfile {root}/etc/mosquitto/server.pem
keyfile {root}/etc/mosquitto/server.key
connection cloud
address 127.0.0.1:1999
remote_username site
remote_password hidden
topic up/# out 1
"""
LOGIN = ["-h", "127.0.0.1", "-u", "admin", "-P", "old", "-q", "1"]
SESSION = [*LOGIN, "-c", "-i", "panel", "-t", "commands/#"]


def run_mosquitto(machine):
    """Leaves the files of a stopped mosquitto that only root can read. The program is the host's."""
    etc, network = machine.path("/etc/mosquitto"), machine.network
    for directory in etc, machine.path("/var/lib/mosquitto"):
        directory.mkdir(mode=0o700)
    run("mosquitto_passwd", "-c", "-b", etc / "passwd", "admin", "old")
    run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=127.0.0.1", "-addext", "subjectAltName=IP:127.0.0.1",
        "-keyout", etc / "server.key", "-out", etc / "server.pem")
    (etc / "mosquitto.conf").write_text(CONFIGURATION.format(root=""))
    (etc / "host.conf").write_text(CONFIGURATION.format(root=machine.root))
    mosquitto = Process([*network.enter, "/usr/sbin/mosquitto", "-c", etc / "host.conf"])
    mosquitto.until("its listener", lambda: ":8883" in network.run("ss", "-Hltn"))
    network.run("mosquitto_sub", *SESSION, "-E")
    network.run("mosquitto_pub", *LOGIN, "-t", "commands/door", "-m", "open")
    network.run("mosquitto_pub", *LOGIN, "-t", "state/door", "-m", "closed", "-r")
    mosquitto.stop()


def the_service_starts_from_the_import_of_the_guide(base, work):
    machine = Machine(work, [base])
    run("cp", *work.glob("*.deb"), machine.path("/tmp/highwater.deb"))
    machine.shell("dpkg -i /tmp/highwater.deb")
    run_mosquitto(machine)
    calls, network = record_systemd_calls(machine), machine.network
    page = (REPOSITORY / "docs/users/from-mosquitto.md").read_text()
    dry_run, switch, check = re.findall(r"^```sh\n(.*?)^```", re.sub("sudo (-E )?", "", page), re.M | re.S)[:3]

    assert "remote_password ***" in machine.shell(dry_run)
    equal(machine.shell(f"ls {DATA} /etc/highwater"), f"/etc/highwater:\nhighwater.toml\n\n{DATA}:\n")
    assert "systemctl enable --now highwater" in machine.shell(switch)
    equal(calls.read_text(), "stop mosquitto\ndisable mosquitto\nenable --now highwater\n")
    equal(machine.shell(f"find {DATA} ! -user highwater; find {DATA} {SETTINGS} {FILES} -maxdepth 0 -perm /007"), "")
    machine.shell(f"test ! -r {FILES}/admin.properties; test ! -w {SETTINGS}; test -r {FILES}/bridges/cloud.password", "highwater:highwater")

    service = Service(machine, UNIT)
    tls = ["-p", "8883", "--cafile", machine.path("/etc/mosquitto/server.pem")]
    equal(network.run("mosquitto_sub", *LOGIN, *tls, "-t", "state/#", "-C", "1"), "closed\n")
    equal(network.run("mosquitto_sub", *SESSION, "-C", "1"), "open\n")
    listed = machine.shell(check)
    assert "panel" in listed and "cloud" in listed, listed
    others = {line.split()[3] for line in network.run("ss", "-Hltn").splitlines() if "883 " not in line}
    equal(others, {"127.0.0.1:9092", "127.0.0.1:9640"})
    service.stop()
