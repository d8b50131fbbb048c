"""Process wrappers for the two brokers and the load generator."""

import json
import os
import pathlib
import shutil
import signal
import socket
import subprocess
import tempfile
import time


class Failed(Exception):
    """A process failed, so the row cannot be measured."""


given_ports = set()


def free_port():
    """Returns a free port above 22,000 whose successor is also free (for KRaft)."""
    for port in range(22000 + os.getpid() % 5000 * 2, 60000, 2):
        if port in given_ports:
            continue
        try:
            for candidate in (port, port + 1):
                with socket.socket() as probe:
                    probe.bind(("127.0.0.1", candidate))
            given_ports.add(port)
            return port
        except OSError:
            continue
    raise Failed("no free port")


def gone(pid):
    """Whether the process has ended. A zombie has, once its other threads have released its files."""
    try:
        state = pathlib.Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()[0]
        return state == "Z" and len(os.listdir(f"/proc/{pid}/task")) == 1
    except OSError:
        return True


def await_end(pid, seconds=60):
    deadline = time.monotonic() + seconds
    while not gone(pid):
        if time.monotonic() > deadline:
            raise Failed(f"process {pid} did not end")
        time.sleep(0.01)
    try:
        os.waitpid(pid, os.WNOHANG)
    except ChildProcessError:
        pass


class Load:
    """The load generator. Calling it runs it and returns the metrics from its JSON output."""

    def __init__(self, binary):
        self.binary = binary

    def __call__(self, *arguments, limit=600):
        command = [self.binary, "--json", *map(str, arguments)]
        # A file, not a pipe: a broker that the generator starts keeps it open.
        with tempfile.TemporaryFile("w+") as errors:
            try:
                done = subprocess.run(command, stdout=subprocess.PIPE, stderr=errors, text=True,
                                      timeout=limit)
            except subprocess.TimeoutExpired as error:
                raise Failed(f"{command[2]} took more than {limit} s") from error
            errors.seek(0)
            said = errors.read().strip()
        if done.returncode != 0:
            raise Failed(f"{' '.join(command[2:])}: {said[-400:]}")
        return json.loads(done.stdout)

    def background(self, *arguments):
        command = [self.binary, "--json", *map(str, arguments)]
        return subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)


class Broker:
    """Base class of both brokers; subclasses start the process."""

    def __init__(self, directory, load):
        self.directory = pathlib.Path(directory)
        self.load = load
        self.port = free_port()
        self.pid = None
        # Broker settings for the next start, as KEY=VALUE.
        self.settings = ()
        self.directory.mkdir(parents=True, exist_ok=True)

    @property
    def bootstrap(self):
        return f"127.0.0.1:{self.port}"

    def start(self, *probe):
        """Starts the broker and returns the metrics of the `start` load, such as ms to the first record."""
        raise NotImplementedError

    def kill(self):
        """Kills the broker, simulating a process crash."""
        os.kill(self.pid, signal.SIGKILL)
        await_end(self.pid)
        self.pid = None

    def stop(self):
        if self.pid is not None and not gone(self.pid):
            os.kill(self.pid, signal.SIGTERM)
            await_end(self.pid)
        self.pid = None

    def wipe(self):
        """Removes the data; the broker must not run."""
        shutil.rmtree(self.directory, ignore_errors=True)
        self.directory.mkdir(parents=True, exist_ok=True)

    def run(self, load, topic, *arguments, **options):
        target = ("--bootstrap", self.bootstrap, "--topic", topic)
        return self.load(load, *target, *arguments, **options)

    def measured(self, load, topic, *arguments, **options):
        return self.run(load, topic, "--broker-pid", self.pid, *arguments, **options)

    def usage(self):
        return self.load("usage", self.pid)

    def before_memory_peak(self):
        """Prepares for a measurement of additional memory; nothing by default."""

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

    def disk_bytes(self):
        """Returns the allocated size of the data in bytes; Kafka's index files are mostly sparse."""
        return sum(path.stat().st_blocks * 512 for path in self.directory.rglob("*") if path.is_file())


class Highwater(Broker):
    """One Highwater broker with its defaults."""

    side = "highwater"
    no_sync = ("--config", "durability=replicated")
    sync = ("--config", "durability=fsync")
    # Settings of __transaction_state, by whether the row has fsync before the acknowledgement.
    state_config = {False: "durability=replicated", True: "durability=fsync"}
    more_arguments = ()

    def __init__(self, binary, directory, load):
        super().__init__(directory, load)
        self.binary = binary

    def start(self, *probe, topic="first"):
        command = (self.binary, "start", "--data-dir", self.directory / "data")
        if not any(setting.startswith("listeners=") for setting in self.settings):
            command += ("--kafka", self.bootstrap)
        command += tuple(self.more_arguments)
        command += tuple(f"-c{setting}" for setting in self.settings)
        figures = self.run("start", topic, *probe, "--", *command, limit=900)
        self.pid = figures["pid"]
        return figures

    def add_tls_listener(self, port, keystore):
        """Takes effect at the next start. `keystore` is a PEM file with the key and the certificate."""
        self.settings = (f"listeners=PLAINTEXT://{self.bootstrap},SSL://127.0.0.1:{port}",
                         "ssl.keystore.type=PEM", f"ssl.keystore.location={keystore}")

    def format(self):
        """Does nothing: Highwater creates its data directory at startup, within the measured time."""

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


class Kafka(Broker):
    """One Apache Kafka node, controller and broker, with its defaults and a 1 GiB heap."""

    side = "kafka"
    no_sync = ()
    sync = ("--config", "flush.messages=1")
    state_config = {False: f"flush.messages={2**63 - 1}", True: "flush.messages=1"}

    def __init__(self, peer, directory, load):
        super().__init__(directory, load)
        self.peer = peer

    def add_tls_listener(self, port, keystore):
        listeners = f"PLAINTEXT://{self.bootstrap},CONTROLLER://127.0.0.1:{self.port + 1},SSL://127.0.0.1:{port}"
        self.settings = (f"listeners={listeners}", "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,"
                         "CONTROLLER:PLAINTEXT,SSL:SSL", "ssl.keystore.type=PEM", f"ssl.keystore.location={keystore}")

    def format(self):
        """Formats the data directory with Kafka's tool; this is not counted in the cold start."""
        with open(self.directory / "peer.log", "ab") as log:
            start = [self.peer, "start", str(self.directory), str(self.port)]
            # The script times out on a slow startup, but the process keeps running and `stop` finds it.
            subprocess.run(start, check=False, stdout=log, stderr=log, timeout=300)
            stop = [self.peer, "stop", str(self.directory)]
            subprocess.run(stop, check=True, stdout=log, stderr=log, timeout=120)

    def start(self, *probe, topic="first"):
        (self.directory / "log").unlink(missing_ok=True)
        with open(self.directory / "peer.log", "ab") as log:
            start = [self.peer, "start", str(self.directory), str(self.port), *self.settings]
            process = subprocess.Popen(start, stdout=log, stderr=log)
        figures = self.run("start", topic, "--limit-seconds", 300, *probe, limit=900)
        process.wait(timeout=300)
        self.pid = int((self.directory / "pid").read_text())
        return figures

    def before_cold_read(self):
        """Does not restart: Kafka does not mmap the files it serves, and would lose its JIT-compiled code."""
        self.drop_page_cache()
