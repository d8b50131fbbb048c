"""Runs the raw packet cases of Eclipse Mosquitto; tests/data/README.md describes the format.

A case that differs from the expected packets must be listed in `packet-exceptions.txt`, with the exact difference.
"""

import collections
import concurrent.futures
import contextlib
import dataclasses
import json
import re
from pathlib import Path

from harness.mqtt import wire
from harness.mqtt.raw import Closed, Raw
from harness.mqtt.wire import Message

from .world import case

HERE = Path(__file__).resolve().parent
DATA = HERE.parents[2] / "data" / "mqtt-packets"
CASE_COUNT = 1826
# Below 1.5 times the cases' keep alive of 10 s, so that no keep alive timeout passes for a rejection.
WAIT_S = 12
WIDTHS = {"i": 1, "H": 2, "k": 2, "m": 2, "s": 2, "L": 4}


@dataclasses.dataclass
class Script:
    """One case. `name` is unique: a repeated one ends in ` #2`."""

    name: str
    version: int
    connects: bool
    expects_close: bool
    steps: list

    def subscribes(self):
        return any(step["type"] == "send" and encode(step["payload"])[:1] == b"\x82" for step in self.steps)


def load():
    scripts, seen = [], collections.Counter()
    for group in (group for file in sorted(DATA.glob("*.json")) for group in json.loads(file.read_text())):
        for test in (group | test for test in group["tests"]):
            name = " ".join(f"{test['group']}: {test['name']}".split())
            seen[name] += 1
            scripts.append(Script(name + (f" #{seen[name]}" if seen[name] > 1 else ""), test.get("ver", 4),
                                  test.get("connect", True), test.get("expect_disconnect", True), test["msgs"]))
    return scripts


def encode(payload):
    out = b""
    for token in re.findall(r"'[^']*'|\S+", payload):
        if token[0] == "'":
            out += token[1:-1].encode()
        elif token[0] in "rv":
            out += wire.varint(int(token[1:]))
        elif token[0] in WIDTHS:
            out += int(token[1:]).to_bytes(WIDTHS[token[0]], "big")
        else:
            out += bytes.fromhex(token)
    return out


def meaning(raw):
    """What is compared: all of a PUBLISH; of other packets all but the properties."""
    if raw[0] >> 4 == 3:
        return f"PUBLISH {raw.hex()}"
    got = wire.decode(raw, 4 if raw[0] >> 4 in (9, 11) else 5)
    if got.name in ("SUBACK", "UNSUBACK"):
        return f"{got.name} {raw[2:].hex()}"
    words = [got.name, *(f"0x{reason:02X}" for reason in got.reasons)]
    words += [f"id {got.packet_id}"] * bool(got.packet_id) + ["session present"] * got.session_present
    return " ".join(words + [f"flags {got.flags}"] * (got.flags != (2 if got.name == "PUBREL" else 0)))


class Exchange:
    """The connection of one case. MQTT does not order a PUBLISH from the server relative to
    the server's responses, so the two are compared as separate sequences."""

    def __init__(self, address, script, client_id):
        self.address, self.script, self.client = address, script, Raw(address, script.version)
        self.client_id, self.received, self.differences = client_id, [], []

    def run(self):
        """Returns the differences from the expected behaviour; empty if the case passes."""
        if self.script.connects:
            assert self.client.connect(self.client_id) == 0, f"{self.script.name}: {self.client.connack}"
        self.client.socket.settimeout(WAIT_S)
        for step in self.script.steps:
            if step["type"] == "send":
                self.send(encode(step["payload"]))
            elif step["type"] == "recv":
                self.expect(meaning(encode(step["payload"])))
            else:
                assert step["type"] == "external_publish", step
                other = Raw(self.address)
                other.connect(f"{self.client_id}-publisher")
                other.publish(Message(step["topic"], step["payload"].encode(), step["qos"], step.get("retain", False)))
                other.disconnect()
        self.finish()
        self.client.socket.close()
        return "; ".join(self.differences)

    def send(self, raw):
        with contextlib.suppress(ConnectionError):
            self.client.send(raw)

    def take(self, is_publish):
        """The next packet of one of the two sequences, `close` or `nothing`."""
        while True:
            for got in self.received:
                if got.startswith("PUBLISH") == is_publish:
                    self.received.remove(got)
                    return got
            try:
                self.received.append(meaning(self.client.read_bytes()))
            except Closed:
                return "close"
            except TimeoutError:
                return "nothing"

    def take_or_probe(self):
        """The next response where the broker should close the connection, or `open`."""
        self.client.socket.settimeout(1)
        got = self.take(False)
        self.client.socket.settimeout(WAIT_S - 1)
        # PINGREQ shows that a connection is open without a long wait. It is sent only after a
        # pause, because its bytes could complete or spoil the packet under test.
        if got == "nothing":
            self.send(wire.PINGREQ)
            got = self.take(False)
        return "open" if got == "PINGRESP" else got

    def expect(self, want):
        may_close = self.script.expects_close and is_rejection(want)
        got = self.take_or_probe() if may_close else self.take(want.startswith("PUBLISH"))
        if got != want and not (got == "close" and may_close):
            self.differences.append(f"{got} instead of {want}")

    def finish(self):
        if self.script.expects_close:
            got = self.take_or_probe()
            if is_rejection(got):
                got = self.take(False)
            if got != "close":
                self.differences.append(f"{got} instead of close")
        else:
            self.send(wire.PINGREQ)
            self.expect("PINGRESP")
        self.differences += [f"unexpected {got}" for got in self.received]


def is_rejection(packet):
    return packet.startswith("DISCONNECT") or packet.startswith("CONNACK") and packet != "CONNACK 0x00"


def exceptions():
    """Case name -> the difference that is allowed."""
    listed, reason, difference = {}, None, None
    for line in (HERE / "packet-exceptions.txt").read_text().splitlines():
        if line.startswith("reason: "):
            reason, difference = line.removeprefix("reason: "), None
            assert re.match(r"MQTT (3\.1|3\.1\.1|5\.0), \S", reason), f"no clause: {line}"
        elif line.startswith("difference: "):
            difference = line.removeprefix("difference: ")
        elif line.startswith("case: "):
            name = line.removeprefix("case: ")
            assert reason and difference and name not in listed, f"misplaced or repeated: {line}"
            listed[name] = difference
    return listed


@case("packets")
def every_packet_case_passes_or_is_a_listed_exception(world):
    scripts, listed, results = load(), exceptions(), {}
    assert len(scripts) == CASE_COUNT, f"{DATA} has {len(scripts)} cases, not {CASE_COUNT}"
    addresses = [world.address() for _ in range(world.count)]
    world.connect()

    def run(lane):
        for number, script in lane:
            results[script.name] = Exchange(addresses[number % len(addresses)], script, f"case-{number}").run()

    # The cases share a few topics, so those that subscribe run alone, before any will or retained message.
    run((number, one) for number, one in enumerate(scripts) if one.subscribes())
    rest = [(number, one) for number, one in enumerate(scripts) if not one.subscribes()]
    # Cases with a CONNECT of their own share a client id, so they run in sequence.
    lanes = [[pair for pair in rest if not pair[1].connects], *([pair] for pair in rest if pair[1].connects)]
    with concurrent.futures.ThreadPoolExecutor(16) as pool:
        list(pool.map(run, lanes))

    wrong = [f"{name}: {got or 'passes'}" + (f", but is listed with: {listed[name]}" if name in listed else "")
             for name, got in results.items() if got != listed.get(name, "")]
    wrong += [f"{name}: listed, but there is no such case" for name in listed.keys() - results.keys()]
    print("".join(f"     {line}\n" for line in wrong), end="")
    assert not wrong, f"{len(wrong)} of {len(scripts)} packet cases are wrong; they are printed above"
    print(f"     {len(scripts) - len(listed)} packet cases pass, {len(listed)} are listed exceptions")
