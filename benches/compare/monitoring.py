"""The row for the cost of metrics."""

import contextlib
import threading
import urllib.request

from brokers import Failed, Highwater
from harness.ports import reserve_port

SCRAPE_INTERVAL_S = 1
# The differences are small, so this row takes more bursts than the others.
ROUNDS = 5


@contextlib.contextmanager
def scraping(port):
    """Reads /metrics at once, and then every second."""
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    stop, errors = threading.Event(), []

    def scrape():
        try:
            while True:
                with direct.open(f"http://127.0.0.1:{port}/metrics", timeout=10) as response:
                    response.read()
                if stop.wait(SCRAPE_INTERVAL_S):
                    return
        except OSError as error:
            errors.append(error)

    thread = threading.Thread(target=scrape)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()
    if errors:
        raise Failed(f"a scrape failed: {errors[0]}")


def metrics(bench):
    """Produce with a scrape every second, without one, and with --baseline on a build that has no counters."""
    bench.stop()
    options, port = bench.options, reserve_port()
    broker = Highwater(bench, "metrics")
    broker.listeners["http"] = f"127.0.0.1:{port}"
    cases = {"scraped": broker, "unscraped": broker}
    if options.baseline:
        cases["baseline"] = Highwater(bench, "metrics-baseline", options.baseline)

    def burst(side):
        bench.fresh(side, "metrics", side.no_sync)
        requests = side.measured("requests", "metrics", "--warmup", 0.3, "--seconds", options.seconds,
                                 "--batch-bytes", 0, "--record-bytes", 100, "--connections", 50, "--in-flight", 1)
        bench.fresh(side, "metrics", side.no_sync)
        return {"requests": requests, "batches": bench.produce(side, "metrics")}

    try:
        for side in set(cases.values()):
            side.start()
            burst(side)
        for case in list(bench.turns(list(cases))) * (1 if options.quick else ROUNDS):
            with scraping(port) if case == "scraped" else contextlib.nullcontext():
                for load, figures in burst(cases[case]).items():
                    bench.record(f"metrics_{load}_{case}", cases[case], figures)
    finally:
        for side in set(cases.values()):
            side.discard()
