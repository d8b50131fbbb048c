#!/usr/bin/env python3
"""A TCP proxy in front of the peer ports of a cluster, used to simulate network partitions.

    proxy.py NODE=PORT:PORT...      node id, advertised port, listening port

Commands are read from standard input, one per line, and acknowledged with `ok`:

    up NODE          the node is about to start: accept connections to it
    down NODE        the node has exited: refuse connections to it
    cut FROM TO      block traffic from FROM to TO; the other direction still works
    mtu FROM TO      stall each connection from FROM to TO at its first read of over 1400 bytes
    heal             unblock all links and deliver the delayed bytes

Bytes on a blocked link are delayed, not lost, as with TCP under packet loss: both ends see only silence.
"""

import asyncio
import sys

MAGIC = b"HWNODES\n"
# Source: docs/format/peer.md: magic, two versions, then the sender's number.
NUMBER = slice(12, 16)


class Proxy:
    def __init__(self, nodes):
        self.nodes = nodes  # number -> (advertised port, port that the node listens on)
        self.listeners = {}
        self.links = {(a, b): asyncio.Event() for a in [0, *nodes] for b in [0, *nodes]}
        for link in self.links.values():
            link.set()
        # By link: an event that large reads wait for.
        self.large = {}

    async def up(self, node):
        told, _ = self.nodes[node]
        if node not in self.listeners:
            self.listeners[node] = await asyncio.start_server(
                lambda reader, writer: self.connected(node, reader, writer), "127.0.0.1", told)

    async def down(self, node):
        listener = self.listeners.pop(node, None)
        if listener:
            listener.close()

    def cut(self, one, other):
        self.links[one, other].clear()

    def mtu(self, one, other):
        self.large[self.links[one, other]] = asyncio.Event()

    def heal(self):
        for link in [*self.links.values(), *self.large.values()]:
            link.set()

    async def connected(self, node, reader, writer):
        """Forwards one connection to `node`; its first bytes identify the connecting node."""
        try:
            theirs, ours = await asyncio.open_connection("127.0.0.1", self.nodes[node][1])
        except OSError:
            writer.close()
            return
        try:
            first = await reader.readexactly(NUMBER.stop)
        except (asyncio.IncompleteReadError, ConnectionError):
            writer.close()
            ours.close()
            return
        caller = int.from_bytes(first[NUMBER], "big") if first.startswith(MAGIC) else 0
        caller = caller if caller in self.nodes else 0
        await asyncio.gather(self.pump(reader, ours, self.links[caller, node], first),
                             self.pump(theirs, writer, self.links[node, caller], b""))

    async def pump(self, reader, writer, link, data):
        """Forwards data and EOF from `reader` while the link is up."""
        try:
            data = data or await reader.read(1 << 16)
            while data:
                await link.wait()
                if len(data) > 1400 and link in self.large:
                    await self.large[link].wait()
                writer.write(data)
                await writer.drain()
                data = await reader.read(1 << 16)
        except ConnectionError:
            pass
        await link.wait()
        writer.close()


async def main(arguments):
    nodes = {}
    for argument in arguments:
        number, ports = argument.split("=")
        nodes[int(number)] = tuple(int(port) for port in ports.split(":"))
    proxy = Proxy(nodes)
    commands = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(
        lambda: asyncio.StreamReaderProtocol(commands), sys.stdin)
    # The end of the input is the end of the test.
    while line := (await commands.readline()).decode():
        name, *numbers = line.split()
        done = getattr(proxy, name)(*map(int, numbers))
        if done:
            await done
        print("ok", flush=True)


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1:]))
