"""One NATS server with an MQTT listener."""

from collections.abc import Iterable
from pathlib import Path

from .ports import accepts, reserve_port
from .process import Process


class Nats(Process):
    """Serves MQTT on a loopback `port`. That requires JetStream, whose files are in `directory` and whose settings are `jetstream`."""

    def __init__(self, directory: Path, port: int, jetstream: Iterable[str], binary: str) -> None:
        self.address = f"127.0.0.1:{port}"
        lines = ["server_name: nats", f"listen: 127.0.0.1:{reserve_port()}", f'mqtt {{ listen: "{self.address}" }}',
                 "jetstream {", f'store_dir: "{directory}"', *jetstream, "}"]
        (directory / "nats.conf").write_text("\n".join(lines) + "\n")
        super().__init__([binary, "-c", directory / "nats.conf"], directory / "nats.log")

    def await_start(self) -> None:
        self.wait_for(lambda: accepts(self.address), "NATS listens", pause_s=0.01)
