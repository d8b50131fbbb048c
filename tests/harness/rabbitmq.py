"""One RabbitMQ node with the MQTT plugin, from the package that clients/setup installs."""

import json
import os
from collections.abc import Iterable
from pathlib import Path

from .ports import accepts, reserve_port
from .process import Process, run

NODE_NAME = "rabbit@localhost"


class RabbitMq(Process):
    """Serves MQTT on a loopback `port`, and has its files in `directory`. `conf` has further lines of rabbitmq.conf.

    `prefix` is the conda environment. `epmd` is the node's own port mapper, which must be spawned first; Erlang would
    otherwise start one that outlives the node.
    """

    def __init__(self, directory: Path, port: int, conf: Iterable[str], prefix: Path) -> None:
        self.address, self.programs = f"127.0.0.1:{port}", prefix / "lib/rabbitmq/sbin"
        epmd_port, command_port = str(reserve_port()), str(reserve_port())
        lines = ["listeners.tcp = none", f"mqtt.listeners.tcp.default = {self.address}", *conf]
        (directory / "rabbitmq.conf").write_text("\n".join(lines) + "\n")
        (directory / "enabled_plugins").write_text("[rabbitmq_mqtt].\n")
        self.epmd = Process([prefix / "bin/epmd", "-address", "127.0.0.1", "-port", epmd_port], directory / "epmd.log")
        super().__init__([self.programs / "rabbitmq-server"], directory / "rabbitmq.log", {
            "PATH": f"{prefix / 'bin'}:{os.environ['PATH']}",
            # For Erlang's cookie.
            "HOME": str(directory),
            # Makes the script exec the Erlang VM, which then has this process id.
            "RUNNING_UNDER_SYSTEMD": "true",
            "ERL_EPMD_ADDRESS": "127.0.0.1", "ERL_EPMD_PORT": epmd_port,
            # Also for rabbitmqctl, which is an Erlang node too.
            "ERL_AFLAGS": "-start_epmd false -kernel inet_dist_use_interface {127,0,0,1}",
            # If RabbitMQ had to start the distribution itself, it would first test the port by listening on all interfaces.
            "RABBITMQ_NODENAME": NODE_NAME, "RABBITMQ_SERVER_START_ARGS": f"-sname {NODE_NAME}",
            "RABBITMQ_CTL_DIST_PORT_MIN": command_port, "RABBITMQ_CTL_DIST_PORT_MAX": command_port,
            "RABBITMQ_CONFIG_FILE": str(directory / "rabbitmq.conf"),
            "RABBITMQ_ENABLED_PLUGINS_FILE": str(directory / "enabled_plugins"),
            "RABBITMQ_MNESIA_BASE": str(directory / "data"), "RABBITMQ_LOG_BASE": str(directory), "RABBITMQ_LOGS": "-"})

    def spawn(self) -> None:
        self.epmd.wait_for(lambda: accepts(f"127.0.0.1:{self.variables['ERL_EPMD_PORT']}"), "epmd listens", pause_s=0.01)
        super().spawn()

    def await_start(self) -> None:
        self.wait_for(lambda: "Server startup complete" in self.log.read_text(errors="replace"), "RabbitMQ starts")

    def queue_types(self) -> list[str]:
        """Returns the type of each queue, such as "quorum"."""
        listed = run(self.programs / "rabbitmqctl", "list_queues", "type", "--formatter", "json", **self.variables)
        return [queue["type"] for queue in json.loads(listed)]


def version(prefix: Path) -> str:
    return next(prefix.glob("lib/rabbitmq/plugins/rabbit-*")).name.removeprefix("rabbit-")
