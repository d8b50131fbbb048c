"""A wide-area network in front of one port: a TCP proxy with a delay, which can be cut."""

import queue
import socket
import subprocess
import sys
import threading
import time
from pathlib import Path


def start(launcher, name, port, target_port, round_trip_ms=0):
    """Returns the running proxy from `port` to `target_port`, for `command`."""
    process = launcher.spawn(name, sys.executable, Path(__file__), port, target_port, round_trip_ms, stdout=subprocess.PIPE)
    command(process, "heal")
    return process


def command(process, name):
    """`cut` drops all bytes without an error. `heal` ends that, and resets the connections that lost bytes, as a NAT would.

    `lose_response` cuts the network once a request of 1,000 bytes or more has passed.
    """
    process.send(name)
    assert process.popen.stdout.readline() == b"ok\n", f"the proxy exited at {name!r}"


class Proxy:
    def __init__(self, target_port, delay_s):
        self.target_port, self.delay_s = target_port, delay_s
        self.is_cut, self.loses_response = False, False
        self.damaged = set()  # the sockets of connections that have lost bytes

    def cut(self):
        self.is_cut = True

    def lose_response(self):
        self.loses_response = True

    def heal(self):
        self.is_cut = False
        for end in list(self.damaged):
            close(end)

    def accept(self, listener):
        while True:
            near, _ = listener.accept()
            try:
                far = socket.create_connection(("127.0.0.1", self.target_port))
            except OSError:
                near.close()
                continue
            for source, sink in ((near, far), (far, near)):
                sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                # Up to 16 MiB are in transit, which is above Linux's largest default TCP window.
                in_transit = queue.Queue(64)
                spawn(self.receive, source, sink, in_transit)
                spawn(self.deliver, sink, in_transit)

    def receive(self, source, sink, in_transit):
        data = True
        while data:
            try:
                data = source.recv(1 << 18)
            except OSError:
                data = b""
            if self.is_cut:
                self.damaged |= {source, sink}
            if not data or source not in self.damaged:
                if self.loses_response and len(data) >= 1_000 and sink.getpeername()[1] == self.target_port:
                    self.is_cut, self.loses_response = True, False
                in_transit.put((time.monotonic() + self.delay_s, data))

    def deliver(self, sink, in_transit):
        while True:
            due, data = in_transit.get()
            time.sleep(max(0, due - time.monotonic()))
            if not data:
                return close(sink)
            try:
                sink.sendall(data)
            except OSError:
                close(sink)


def spawn(function, *arguments):
    threading.Thread(target=function, args=arguments, daemon=True).start()


def close(end):
    try:
        end.shutdown(socket.SHUT_RDWR)
    except OSError:
        pass


if __name__ == "__main__":
    own_port, other_port, milliseconds = map(int, sys.argv[1:])
    proxy = Proxy(other_port, milliseconds / 2000)
    spawn(proxy.accept, socket.create_server(("127.0.0.1", own_port)))
    # The end of the input is the end of the test.
    for line in sys.stdin:
        getattr(proxy, line.strip())()
        print("ok", flush=True)
