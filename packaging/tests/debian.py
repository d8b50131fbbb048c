"""Tests of the Debian package, its systemd unit, and the tarball."""

import json
import re
import select
import shlex
import socket

from machine import IS_EMULATED, REPOSITORY, Machine, Process, equal, run

SETTINGS = "/etc/highwater/highwater.toml"
UNIT = "/lib/systemd/system/highwater.service"
DATA = "/var/lib/highwater"


def directives(unit, name):
    return re.findall(rf"^{name}=(.*)$", unit, re.M)


class Service:
    """Starts a unit as systemd would: its ExecStart, as its user, until it notifies readiness."""

    def __init__(self, machine, unit_path, tracer=()):
        self.machine, self.unit = machine, machine.path(unit_path).read_text()
        [start], [user], [group] = (directives(self.unit, name) for name in ("ExecStart", "User", "Group"))
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notify:
            path = machine.path("/run/notify")
            path.unlink(missing_ok=True)
            notify.bind(str(path))
            path.chmod(0o777)
            command = machine.command(shlex.split(start), f"{user}:{group}", {"NOTIFY_SOCKET": "/run/notify"})
            self.process = Process([*tracer, *command])
            self.process.until("readiness", lambda: select.select([notify], [], [], 0)[0])
            equal(notify.recv(100), b"READY=1")
        self.pid = int(machine.path(f"{DATA}/LOCK").read_text())

    def stop(self):
        self.process.stop(self.pid)


def system_calls(names):
    """Expands the groups among `names`."""
    groups = {}
    for line in run("systemd-analyze", "syscall-filter").splitlines():
        if line.startswith("@"):
            members = groups[line] = []
        elif re.fullmatch(r"\s+[@\w-]+", line):
            members.append(line.strip())

    def expand(names):
        return {call for name in names for call in (expand(groups[name]) if name[0] == "@" else [name])}

    return expand(names)


def check_sandbox(unit, trace):
    """Compares what the broker did with what the unit allows."""
    trace = trace[trace.index('execve("/usr/bin/highwater"'):]
    allow, deny = directives(unit, "SystemCallFilter")
    allowed = system_calls(allow.split()) - system_calls(deny.removeprefix("~").split())
    called = set(re.findall(r"^\d+ +(\w+)\(", trace, re.M))
    assert {"fdatasync", "mincore"} <= called and ".sst" in trace, "the workload misses a part of the broker"
    equal(called - allowed, set())
    [families] = directives(unit, "RestrictAddressFamilies")
    equal(set(re.findall(r"\bsocket(?:pair)?\((AF_\w+)", trace)) - set(families.split()), set())
    equal(re.findall(r".*PROT_WRITE\|PROT_EXEC.*", trace), [])
    written = re.findall(r'\bopenat\(AT_FDCWD, "([^"]*)", O_(?:WRONLY|RDWR)', trace)
    # RocksDB names its threads in /proc.
    equal([path for path in written if not path.startswith((DATA + "/", "/proc/self/task/"))], [])


def exercise_storage(machine):
    """Rolls segments, which creates the RocksDB store, and reads them."""
    machine.shell("highwater topic create large -c segment.bytes=1048576")
    machine.shell("highwater produce large", input=("x" * 9999 + "\n") * 300)
    equal(len(machine.shell("highwater consume large --offset start -e")), 3_000_000)


def checksums(machine):
    return machine.shell(f"find {DATA} -type f ! -name LOCK | sort | xargs md5sum")


def the_package_installs_serves_and_purges(base, work):
    [package] = work.glob("*.deb")
    machine = Machine(work, [base])
    equal(list(machine.root.glob("usr/lib/*/librocksdb*")), [])
    run("cp", package, machine.path("/tmp/old.deb"))
    machine.shell("dpkg -i /tmp/old.deb")
    equal(machine.shell(f"stat -c '%U %a' {DATA}"), "highwater 700\n")
    machine.shell("test -s /usr/share/man/man1/highwater-start.1.gz")
    machine.shell("test -s /usr/share/doc/highwater/docs/operators/recovery.md")
    machine.shell("bash -c '. /usr/share/bash-completion/completions/highwater; complete -p highwater'")
    service = Service(machine, UNIT)
    machine.network.check_protocols("one")
    assert "<html" in machine.network.get("http://127.0.0.1:9640/")
    listening = {line.split()[3] for line in machine.network.run("ss", "-Hltn").splitlines()}
    equal(listening, {"127.0.0.1:9092", "127.0.0.1:1883", "127.0.0.1:9640"})
    exercise_storage(machine)
    service.stop()
    trace = machine.directory / "trace"
    service = Service(machine, UNIT, ["strace", "--follow-forks", "--output", trace])
    machine.network.check_protocols("two", ["one"])
    equal(len(machine.shell("highwater consume large --offset start -e")), 3_000_000)
    machine.shell("highwater topic delete large --yes")
    exercise_storage(machine)
    [reload] = directives(service.unit, "ExecReload")
    machine.shell(reload, environment={"MAINPID": service.pid})
    service.stop()
    # Under ci/arm64, the trace shows the system calls of QEMU.
    if not IS_EMULATED:
        check_sandbox(service.unit, trace.read_text())

    before = checksums(machine)
    machine.shell(f"dpkg --remove highwater; test ! -e /usr/bin/highwater; test -e {SETTINGS}")
    machine.shell("dpkg --purge highwater; test ! -e /etc/highwater")
    equal(checksums(machine), before)
    machine.shell("dpkg -i /tmp/old.deb")
    service = Service(machine, UNIT)
    machine.network.check_protocols("three", ["one", "two"])
    service.stop()


def build_releases(machine):
    """Derives two packages. Unlike /tmp/old.deb, /tmp/new.deb supports the next cluster level, and has another default settings file."""
    machine.shell("cd /tmp && dpkg-deb --raw-extract current.deb old && dpkg-deb --raw-extract current.deb new")
    level = json.loads(machine.shell("/tmp/new/usr/bin/highwater version -o json"))["level_max"] + 1
    machine.shell(f"""
        cd /tmp
        sed -i 's/^ExecStart=.*/& -c testing.cluster.level.max={level}/' new{UNIT}
        sed -i 's/^Version: .*/&+1/' new/DEBIAN/control
        echo '# A new comment.' >> new{SETTINGS}
        dpkg-deb -Znone --build old old.deb
        dpkg-deb -Znone --build new new.deb""")


def record_systemd_calls(machine):
    """Makes the maintainer scripts assume a running systemd, and returns the file that lists their calls."""
    machine.path("/run/systemd/system").mkdir(parents=True)
    for name in "systemctl", "deb-systemd-invoke":
        machine.path(f"/usr/bin/{name}").write_text('#!/bin/sh\necho "$*" >> /tmp/calls\n')
        machine.path(f"/usr/bin/{name}").chmod(0o755)
    return machine.path("/tmp/calls")


def the_package_upgrades_and_rolls_back_under_a_running_service(base, work):
    machine, history = Machine(work, [base]), []
    run("cp", *work.glob("*.deb"), machine.path("/tmp/current.deb"))
    build_releases(machine)
    machine.shell(f"dpkg -i /tmp/old.deb; echo 'num.partitions = 7' >> {SETTINGS}")
    settings = machine.path(SETTINGS).read_text()
    calls = record_systemd_calls(machine)

    def install(name):
        calls.write_text("")
        # As in docs/operators/upgrades.md.
        machine.shell(f"apt-get install -y --allow-downgrades -o Dpkg::Options::=--force-confold /tmp/{name}.deb")
        equal(calls.read_text(), "--system daemon-reload\n")
        equal(machine.path(SETTINGS).read_text(), settings)

    def check_data():
        machine.network.check_protocols(str(len(history)), history)
        history.append(str(len(history)))

    service = Service(machine, UNIT)
    check_data()
    for name in "new", "old", "new":
        install(name)
        # Under QEMU, /proc/PID/exe is the emulator.
        assert "/highwater (deleted)\n" in run("cat", f"/proc/{service.pid}/maps"), "the binary was not replaced"
        check_data()
        service.stop()
        service = Service(machine, UNIT)
        check_data()
        assert re.search(r"\b7\b", machine.shell("highwater config get num.partitions"))

    meta = machine.path(f"{DATA}/highwater.meta")
    old_meta = meta.read_bytes()
    machine.shell("highwater cluster upgrade finalize --yes")
    service.process.until("the new level on disk", lambda: meta.read_bytes() != old_meta)
    service.stop()
    before = checksums(machine)
    install("old")
    [start] = directives(machine.path(UNIT).read_text(), "ExecStart")
    assert "cannot be rolled back" in machine.shell(f"! {start} 2>&1", "highwater:highwater")
    equal(checksums(machine), before)
    install("new")
    service = Service(machine, UNIT)
    check_data()
    service.stop()


def lintian_reports_no_errors(_base, work):
    run("lintian", "--fail-on", "error", *work.glob("*.deb"))


def systemd_accepts_the_unit_and_rates_it_as_safe(_base, work):
    unit = work / "highwater.service"
    text = (REPOSITORY / "packaging/highwater.service").read_text()
    unit.write_text(text.replace("=/usr/bin/highwater", f"={work}/stage/out/bin/highwater"))
    # An unknown directive is only a warning, and the exit code is 0.
    messages = run("sh", "-c", f"systemd-analyze verify --man=no {unit} 2>&1")
    equal([line for line in messages.splitlines() if "highwater" in line], [])
    # An exposure of 2.0 on a scale of 10.
    run("systemd-analyze", "security", "--offline=true", "--threshold=20", unit)


def the_tarball_installs_as_documented(base, work):
    machine = Machine(work, [base])
    run("cp", *work.glob("*.tar.gz"), machine.root)
    page = (REPOSITORY / "docs/operators/install.md").read_text()
    section = re.search(r"^## Tarball\n(.*?)^## ", page, re.M | re.S)[1]
    machine.shell("".join(re.findall(r"^```sh\n(.*?)^```", section, re.M | re.S)))
    machine.shell("test -s /usr/local/share/doc/highwater/docs/operators/recovery.md")
    # The unit's StateDirectory.
    machine.shell(f"install -d -o highwater -g highwater {DATA}")
    service = Service(machine, "/etc/systemd/system/highwater.service")
    machine.network.check_protocols("one")
    service.stop()
