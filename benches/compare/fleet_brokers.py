"""The brokers of the fleet rows, and their CPU time, memory and I/O as the kernel counts them."""

import base64
import contextlib
import hashlib
import hmac
import os
import re
import signal
import subprocess
import time

import mqtt
from facts import first
from fleet_clients import Clients
from harness.checks import eventually

# A broker is idle if it uses less than this share of a core for this time.
IDLE_SHARE, IDLE_SECONDS = 0.03, 0.5
SETTLE_SECONDS_MAX = 45
# The default of `highwater user set`.
SCRAM_ITERATIONS = 4_096


class Highwater(mqtt.MqttHighwater):
    def all_settings(self):
        """Without the prompt deletion of the other rows."""
        return self.settings

    def save(self):
        """Whatever was acknowledged is durable already."""

    def require_login(self, users, password):
        """The users share a salt, which saves time here but not in the broker."""
        salt = os.urandom(16)
        salted = hashlib.pbkdf2_hmac("sha256", password.encode(), salt, SCRAM_ITERATIONS)
        client_key, server_key = (hmac.digest(salted, name, "sha256") for name in (b"Client Key", b"Server Key"))
        parts = (base64.b64encode(part).decode() for part in (salt, hashlib.sha256(client_key).digest(), server_key))
        credential = "SCRAM-SHA-256${}:{}${}:{}".format(SCRAM_ITERATIONS, *parts)
        config = self.directory / "users.toml"
        config.write_text('"sasl.initial.users" = "{}"\n'.format(",".join(f"{user}={credential}" for user in users)))
        self.more_arguments += ("--config", config)
        self.settings = ("listener.security.protocol.map=MQTT:SASL_PLAINTEXT",)


class Mosquitto(mqtt.Mosquitto):
    def save(self):
        """Makes mosquitto write its database, as it does every 30 minutes."""
        database = self.directory / "mosquitto.db"
        database.unlink(missing_ok=True)
        self.process.send_signal(signal.SIGUSR1)
        eventually(database.exists, "mosquitto's database", 60, 0.01)

    def require_login(self, users, password):
        file = self.directory / "passwords"
        file.write_text("".join(f"{user}:{password}\n" for user in users))
        subprocess.run(["mosquitto_passwd", "-U", file], check=True)
        self.lines += ("allow_anonymous false", f"password_file {file}")


def brokers(bench):
    return mqtt.brokers(bench, persistent=True, kinds=(Highwater, Mosquitto))


@contextlib.contextmanager
def serving(side):
    """Starts the broker and yields its `Clients`. Kills the broker and removes its data afterwards."""
    with Clients(side.mqtt) as clients:
        try:
            side.start()
            yield clients
        finally:
            side.discard()


def crash(side, clients):
    """Kills and restarts the broker, and returns the time of the restart."""
    side.save()
    side.kill()
    clients.drop()
    restarted = time.monotonic()
    side.start()
    return restarted


def cpu_seconds(side):
    """Reads the process's CPU clock, as clock_getcpuclockid(3) names it. /proc/PID/stat has steps of 10 ms."""
    return time.clock_gettime(~side.pid << 3 | 2)


def cpu_share(side, seconds=IDLE_SECONDS):
    before = cpu_seconds(side)
    time.sleep(seconds)
    return (cpu_seconds(side) - before) / seconds


def settle(side):
    """Waits for the end of background work, such as indexing. Work that lasts longer adds to the next measurement."""
    deadline = time.monotonic() + SETTLE_SECONDS_MAX
    while cpu_share(side) > IDLE_SHARE and time.monotonic() < deadline:
        pass


def memory_mib(side, field):
    return int(first(f"/proc/{side.pid}/status", field).split()[0]) / 1024


def written_mb(side):
    """The pages that the broker has dirtied, and its direct writes."""
    return int(first(f"/proc/{side.pid}/io", "write_bytes")) / 1e6


def received_bytes(pid):
    """The payload that the open TCP connections of a process have received."""
    sockets = subprocess.run(["ss", "-HOtinp"], capture_output=True, text=True, check=True).stdout
    return sum(map(int, re.findall(rf"pid={pid},.*bytes_received:(\d+)", sockets)))
