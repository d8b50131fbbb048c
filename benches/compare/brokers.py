"""A broker as one side of a comparison, Highwater as such a side, and the load generator. tests/harness runs the brokers."""

import contextlib
import json
import os
import pathlib
import re
import shutil
import subprocess
import time

from harness import broker
from harness.apache_kafka import parse_settings
from harness.ports import reserve_port
from harness.process import Process


class Failed(Exception):
    """A process failed, so the row cannot be measured."""


# On both brokers. With the default of a minute, a deleted topic would be written back during later bursts.
PROMPT_DELETION = "log.segment.delete.delay.ms=500"
# A sustained load leaves tens of GB, and Highwater paces its deletions.
DELETE_SECONDS_MAX = 600


def allocated_bytes(directory):
    """Returns the disk space of the files below `directory`; Kafka's index files are mostly sparse."""
    total = 0
    for parent, _, names in os.walk(directory):
        for name in names:
            with contextlib.suppress(FileNotFoundError):
                total += os.stat(os.path.join(parent, name)).st_blocks * 512
    return total


def freed_bytes(directory, wait):
    """Calls `wait`, and returns how much the file system's free space grew meanwhile. Less than 1 MiB counts as 0."""
    before = shutil.disk_usage(directory).free
    wait()
    freed = shutil.disk_usage(directory).free - before
    return freed if freed >= 1 << 20 else 0


def with_device_writes(directory, produce):
    """Calls `produce`, and adds to its figures how many bytes the device of `directory` wrote for each byte of values."""
    device = directory.stat().st_dev
    counters = pathlib.Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")
    if not counters.exists():
        return produce()

    def written_bytes():
        os.sync()
        # The seventh field counts sectors of 512 bytes.
        return int(counters.read_text().split()[6]) * 512

    before, figures = written_bytes(), produce()
    return {**figures, "device_gb_gb": (written_bytes() - before) / figures["total_bytes"]}


class Load:
    """The load generator. Calling it runs it and returns the metrics from its JSON output."""

    def __init__(self, binary):
        self.binary = binary

    def __call__(self, *arguments, limit=600):
        command = [self.binary, "--json", *map(str, arguments)]
        try:
            done = subprocess.run(command, capture_output=True, text=True, timeout=limit)
        except subprocess.TimeoutExpired as error:
            raise Failed(f"{command[2]} took more than {limit} s") from error
        if done.returncode != 0:
            raise Failed(f"{' '.join(command[2:])}: {done.stderr.strip()[-400:]}")
        return json.loads(done.stdout)

    def background(self, *arguments):
        command = [self.binary, "--json", *map(str, arguments)]
        return subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)


class Broker:
    """Base class of all brokers. Its files are in the directory `name` of the run, and it keeps its port."""

    def __init__(self, bench, name):
        self.bench, self.load, self.directory = bench, bench.load, bench.directory / name
        self.port = reserve_port()
        # The process of the last start.
        self.process = None
        self.is_warm = False
        # Broker settings for the next start, as KEY=VALUE.
        self.settings = ()
        self.directory.mkdir(parents=True, exist_ok=True)

    @property
    def bootstrap(self):
        return f"127.0.0.1:{self.port}"

    @property
    def pid(self) -> int:
        return self.process.pid

    def is_alive(self) -> bool:
        return bool(self.process) and self.process.is_alive()

    def configure(self) -> Process:
        """Returns a process with the present settings, which is ready to be spawned."""
        raise NotImplementedError

    def all_settings(self):
        return (PROMPT_DELETION, *self.settings)

    def start(self, *probe, topic="first"):
        """Starts the broker and returns the metrics of the `start` load, such as ms from exec to the first record."""
        self.process = self.bench.add(self.configure())
        since_ns = time.monotonic_ns()
        self.process.spawn()
        return self.run("start", topic, "--since-ns", since_ns, "--limit-seconds", 180, *probe)

    def kill(self):
        """Kills the broker, simulating a process crash."""
        self.process.kill()

    def stop(self):
        if self.is_alive():
            self.process.stop()

    def discard(self):
        """Kills the broker if it runs, and removes its data."""
        if self.is_alive():
            self.kill()
        self.process, self.is_warm = None, False
        shutil.rmtree(self.directory, ignore_errors=True)
        self.directory.mkdir(parents=True, exist_ok=True)

    def delete(self, topic):
        """Deletes a topic, and waits until its files are gone, no more space is being freed and the disk is idle."""
        self.run("delete-topic", topic)
        # Highwater renames a deleted partition to ~ID-N, and Kafka to NAME.ID-delete.
        remains = re.compile(rf"{re.escape(topic)}-\d+|~.*|.*-delete")
        deadline = time.monotonic() + DELETE_SECONDS_MAX
        while any(map(remains.fullmatch, os.listdir(self.directory / "data"))) and time.monotonic() < deadline:
            time.sleep(0.05)
        os.sync()
        # A file without a name can still be freed in steps. A journalled file system may count them only after a sync.
        while time.monotonic() < deadline:
            if not freed_bytes(self.directory, lambda: (time.sleep(1), os.sync())):
                return
        raise Failed(f"{self.side} did not free the space of {topic} within {DELETE_SECONDS_MAX} s")

    def run(self, load, topic, *arguments, **options):
        target = ("--bootstrap", self.bootstrap, "--topic", topic)
        return self.load(load, *target, *arguments, **options)

    def measured(self, load, topic, *arguments, **options):
        return self.run(load, topic, "--broker-pid", self.pid, *arguments, **options)

    def usage(self):
        return self.load("usage", self.pid)

    def before_memory_peak(self):
        """Prepares for a measurement of additional memory; nothing by default."""

    def clear_tail_cache(self):
        """Makes later fetches read the log, as they would long after the records were produced."""

    def drop_page_cache(self):
        """Writes the data to disk and drops it from the page cache."""
        for path in self.directory.rglob("*"):
            try:
                with open(path, "rb") as file:
                    os.fsync(file.fileno())
                    os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
            except (IsADirectoryError, FileNotFoundError):
                # A directory, or a deleted topic that the broker removes meanwhile.
                pass


class Highwater(Broker):
    """One Highwater broker with its defaults."""

    side = "highwater"
    no_sync = ("--config", "durability=replicated")
    sync = ("--config", "durability=fsync")
    # Settings of __transaction_state, by whether the row has fsync before the acknowledgement.
    state_config = {False: "durability=replicated", True: "durability=fsync"}
    more_arguments = ()

    def __init__(self, bench, name, binary=None):
        super().__init__(bench, name)
        self.binary = binary or bench.options.highwater
        # option, such as "mqtt" -> address
        self.listeners = {"kafka": self.bootstrap}

    def configure(self) -> Process:
        settings = parse_settings(self.all_settings())
        listeners = {} if "listeners" in settings else self.listeners
        return broker.Broker(self.binary, self.directory, listeners, self.more_arguments, settings)

    def add_tls_listener(self, port, keystore):
        """Takes effect at the next start. `keystore` is a PEM file with the key and the certificate."""
        self.settings = (f"listeners=PLAINTEXT://{self.bootstrap},SSL://127.0.0.1:{port}",
                         "ssl.keystore.type=PEM", f"ssl.keystore.location={keystore}")

    def clear_tail_cache(self):
        self.stop()
        self.start()

    def before_cold_read(self):
        """Stops the broker while the page cache is dropped: mapped files would stay in it."""
        self.stop()
        self.drop_page_cache()
        self.start()

    def before_memory_peak(self):
        """Restarts the broker: memory that the allocator kept from earlier work would hide the peak."""
        self.stop()
        self.start()


class Baseline(Highwater):
    """Another build of Highwater, which takes Kafka's place in the comparison."""

    side = "baseline"
