"""One mosquitto process."""

import getpass
import shutil
from collections.abc import Iterable
from pathlib import Path

from .ports import accepts
from .process import Process

BINARY = shutil.which("mosquitto") or "/usr/sbin/mosquitto"


class Mosquitto(Process):
    """Allows anonymous clients on a loopback `port`, and has its files in `directory`. `conf` has further lines of its configuration."""

    def __init__(self, directory: Path, port: int, conf: Iterable[str] = (), binary: str = BINARY) -> None:
        self.address = f"127.0.0.1:{port}"
        # Without `user`, a mosquitto that root starts would change to a user who has no access to `directory`.
        lines = [f"user {getpass.getuser()}", f"persistence_location {directory}/", "allow_anonymous true",
                 f"listener {port} 127.0.0.1", *conf]
        (directory / "mosquitto.conf").write_text("\n".join(lines) + "\n")
        super().__init__([binary, "-c", directory / "mosquitto.conf"], directory / "mosquitto.log")

    def await_start(self) -> None:
        self.wait_for(lambda: accepts(self.address), "mosquitto listens", pause_s=0.01)
