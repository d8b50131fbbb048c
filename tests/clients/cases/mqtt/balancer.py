"""A TCP load balancer: one address for clients that reconnect by themselves, whichever nodes run."""

import contextlib
import socket
import threading


class Balancer:
    """Forwards the first connection to node 1, and later ones to any running node. While it runs, `preferred` gets all."""

    def __init__(self, world, preferred=None):
        self.preferred = preferred
        self.world, self.listener = world, socket.create_server(("127.0.0.1", 0))
        self.port = self.listener.getsockname()[1]
        self.connection_count, self.is_open = 0, threading.Event()
        self.is_open.set()
        threading.Thread(target=self.accept, daemon=True).start()

    @contextlib.contextmanager
    def closed(self):
        """New connections wait until the end of the block."""
        self.is_open.clear()
        yield
        self.is_open.set()

    def accept(self):
        while True:
            client, _ = self.listener.accept()
            self.is_open.wait()
            node = None if self.connection_count else 1
            if self.preferred and self.world.cluster.brokers[self.preferred].is_alive():
                node = self.preferred
            try:
                host, port = self.world.address(node).rsplit(":", 1)
                broker = socket.create_connection((host, int(port)))
            except OSError:
                client.close()
                continue
            self.connection_count += 1
            for source, sink in ((client, broker), (broker, client)):
                sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                threading.Thread(target=forward, args=(source, sink), daemon=True).start()


def forward(source, sink):
    """No write of `source` fails: libmosquitto discards a QoS 2 message if it cannot write the PUBCOMP."""
    with contextlib.suppress(OSError):
        while data := source.recv(1 << 16):
            with contextlib.suppress(OSError):
                sink.sendall(data)
    with contextlib.suppress(OSError):
        sink.shutdown(socket.SHUT_WR)
