"""The rows for TLS and for the authorizer."""

import subprocess
import sys
import time

from brokers import Highwater
from clusters import FLAT
from harness.ports import reserve_port

ACL_COUNT = 10_000
# The differences are small, so these rows take more and shorter bursts than the others.
ACL_ROUNDS = 5
TLS_WARM_SECONDS_MIN, TLS_WARM_SECONDS_MAX = 45, 150


def tls(bench):
    """Produce and hot fetch of 1 KiB records over TLS 1.3 with AES-256-GCM, no fsync."""
    files = bench.directory / "tls"
    subprocess.run([bench.options.highwater, "secure", "init", files], check=True, capture_output=True)
    keystore = files / "keystore.pem"
    keystore.write_text((files / "server-key.pem").read_text() + (files / "server.pem").read_text())
    ports = {side: reserve_port() for side in bench.sides}

    def burst(side, seconds):
        listener = ("--tls-port", ports[side], "--tls-ca", files / "ca.pem")
        bench.fresh(side, "tls", side.no_sync)
        produced = bench.produce(side, "tls", *listener, seconds=seconds, warmup=0.1)
        fetched = side.measured("fetch", "tls", *listener, "--again", "--warmup", 0.3, "--seconds", seconds)
        return produced, fetched

    def warm_up(side):
        """The JVM uses the CPU's AES instructions only in compiled code, so a cold Kafka is far slower."""
        begun, costs = time.monotonic(), []
        while time.monotonic() - begun < TLS_WARM_SECONDS_MAX:
            costs.append([figures["broker_cpu_s_gb"] for figures in burst(side, bench.options.seconds)])
            is_flat = len(costs) >= 3 and all(max(last) < (1 + FLAT) * min(last) for last in zip(*costs[-3:]))
            if is_flat and time.monotonic() - begun > TLS_WARM_SECONDS_MIN or side.side != "kafka" or bench.options.smoke:
                break
        print(f"   warm {side.side}: CPU s/GB of produce and fetch {costs}", file=sys.stderr, flush=True)

    bench.stop()
    try:
        for side in bench.sides:
            side.add_tls_listener(ports[side], keystore)
            side.start()
            warm_up(side)
            side.delete("tls")
        for side in bench.turns():
            for row, figures in zip(("tls_produce", "tls_fetch"), burst(side, bench.options.seconds)):
                bench.record(row, side, figures)
            side.delete("tls")
    finally:
        for side in bench.sides:
            side.settings = ()
        bench.stop()


def acls(bench):
    """One record per request without the authorizer, with one ACL and with 10,000; Highwater only."""
    bench.stop()
    brokers = {count: Highwater(bench, f"acls-{count}") for count in (0, 1, ACL_COUNT)}

    def burst(broker):
        bench.fresh(broker, "requests", broker.no_sync)
        return broker.measured("requests", "requests", "--warmup", 0.3, "--seconds", bench.options.seconds / 2,
                               "--batch-bytes", 0, "--record-bytes", 100, "--connections", 50, "--in-flight", 1)

    try:
        for count, broker in brokers.items():
            # The generator is no super user. The measured topic has ACLs, so the default does not apply to it.
            broker.settings = ("authorizer.enable=true", "allow.everyone.if.no.acl.found=true") if count else ()
            broker.start()
            if count:
                broker.run("create-acls", "requests", "--count", count)
            burst(broker)
        for count in list(bench.turns(list(brokers))) * (1 if bench.options.quick else ACL_ROUNDS):
            bench.record(f"acls_{count}", brokers[count], burst(brokers[count]))
    finally:
        for broker in brokers.values():
            broker.discard()
