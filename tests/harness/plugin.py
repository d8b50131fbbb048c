"""The pytest plugin of all suites: options, the `launcher` fixture, a process for each case, and the markers."""

import contextlib
import faulthandler
import fcntl
import inspect
import multiprocessing
import os
import random
import signal
import sys
import traceback
from pathlib import Path

import pytest

from .launcher import APACHE_KAFKA, RACKS, TESTKIT, Launcher
from .ports import accepts

TESTS = Path(__file__).resolve().parents[1]
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", TESTS.parent / "target")).absolute()
# The cases of this file share their brokers, also across the workers of pytest-xdist, which inherit this variable.
SHARING_FILE, BOOTSTRAP = TESTS / "clients/test_kafka.py", "HIGHWATER_TEST_BOOTSTRAP"
# The compaction cases wait for several passes of the cleaner. Retention would delete the records with old timestamps.
# The memory bounds of the hostile cases must not depend on the machine.
SHARED_SETTINGS = {"testing.memory.kind.bytes": 64 << 20, "log.cleaner.backoff.ms": 500, "log.retention.check.interval.ms": 86_400_000}


def pytest_addoption(parser):
    add = parser.getgroup("highwater").addoption
    add("--broker", default=str(TARGET / "release/highwater"), type=lambda it: it if it in (APACHE_KAFKA, TESTKIT) else os.path.abspath(it),
        help=f"the highwater binary, `{APACHE_KAFKA}` to test the cases themselves, or for conformance `{TESTKIT}` (default: the release build)")
    add("--previous", type=os.path.abspath, metavar="BINARY", help="test_upgrade.py: the old release (default: --broker)")
    add("--alternate", type=os.path.abspath, metavar="BINARY", help="test_single_node.py: runs every second round, on the same data directory")
    add("--emulated", action="store_true", help="test_single_node.py: a light load, and no kill before the broker has acknowledged records")
    add("--simulator", default=TARGET / "debug/highwater-sim", help="a highwater-sim binary with the planted bugs (default: the build of ./test)")
    add("--testkit", default=TARGET / "release/highwater-testkit", help="the highwater-testkit binary (default: the release build)")
    add("--keep", action="store_true", help="keep the data and the logs of passed cases too")
    add("--nodes", type=int, default=1, help="test_kafka.py: the number of brokers (default: 1)")
    add("--processes", action="store_true", help="test_kafka.py: each broker has its own process and rack")
    add("--bootstrap", metavar="HOST:PORT", help="test_kafka.py: use this running broker")
    add("--record", action="store_true", help=f"conformance, test_acls.py: write the expected responses; needs `{APACHE_KAFKA}`")
    add("--screenshots", type=Path, metavar="DIRECTORY", help="console, timeline: save screenshots")
    add("--seed", type=int, default=random.randrange(1_000_000), help="ledgers: selects the faults (default: random)")
    add("--rounds", type=int, help="ledgers: the number of faults (default: 50 on one node, 12 on three)")
    add("--minutes", type=float, help="ledgers, on three nodes: run for this long instead; the duration of test_soak.py (default: 120)")
    add("--fault", action="append", default=[], help="ledgers, on three nodes: only this fault of ledgers/faults.py; may repeat")
    add("--volumes", type=float, default=10, help="object_store: the size of the large topic, in volumes (default: 10)")
    add("--self-test", action="store_true", help="ledgers: also corrupt the results of the run; the checks must detect that")


def pytest_configure(config):
    os.environ["HIGHWATER_TEST_KIT"] = os.path.abspath(config.option.testkit)
    if config.option.record and config.option.broker != APACHE_KAFKA:
        raise pytest.UsageError(f"only the responses of {APACHE_KAFKA} can be recorded")


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config, items):
    if config.option.broker == APACHE_KAFKA:
        items[:] = [item for item in items if not item.get_closest_marker("highwater_only")]
    items.sort(key=lambda item: bool(item.get_closest_marker("alone")))
    for item in items:
        if item.get_closest_marker("alone"):
            # One worker runs them, so that their order is fixed.
            item.add_marker(pytest.mark.xdist_group("alone"))
        if item.get_closest_marker("third_party"):
            item.add_marker(pytest.mark.flaky(reruns=1, rerun_except="BrokerFailed"))


# Brokers


def launcher_of(config):
    """Returns a new `Launcher`, for a fixture whose brokers serve several cases."""
    return Launcher(config.option.broker, config.option.keep)


@pytest.fixture
def launcher(pytestconfig):
    """A case that uses this fixture runs in a process of its own, in the launcher's process group."""
    with launcher_of(pytestconfig) as one:
        yield one


@pytest.fixture
def bootstrap():
    """The address of the shared brokers."""
    assert accepts(os.environ[BOOTSTRAP]), f"nothing listens on {os.environ[BOOTSTRAP]}"
    return os.environ[BOOTSTRAP]


@pytest.hookimpl(tryfirst=True)
def pytest_sessionstart(session):
    """Starts the shared brokers before the workers, if the arguments include their cases."""
    config, session.shared, session.cleanup = session.config, None, contextlib.ExitStack()
    is_needed = any(SHARING_FILE.is_relative_to(Path(argument.split("::")[0]).resolve()) for argument in config.args)
    if config.option.bootstrap:
        os.environ[BOOTSTRAP] = config.option.bootstrap
    elif is_needed and not hasattr(config, "workerinput") and not config.option.collectonly:
        session.shared = launcher_of(config)
        config.add_cleanup(session.shared.__exit__)
        session.cleanup.enter_context(session.shared.checking_brokers())
        settings = SHARED_SETTINGS | (RACKS if config.option.processes else {})
        cluster = session.shared.cluster(config.option.nodes, settings, one_process=not config.option.processes)
        os.environ[BOOTSTRAP] = cluster.start().brokers[1].bootstrap


def pytest_sessionfinish(session):
    try:
        session.cleanup.close()
    except AssertionError as error:
        print(f"\n{error}")
        session.exitstatus = pytest.ExitCode.TESTS_FAILED
    if session.shared and session.exitstatus == pytest.ExitCode.TESTS_FAILED:
        print(f"\n{session.shared.report()}")


# Running a case


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_protocol(item):
    """Locks this directory, exclusively for a case that runs alone. That also excludes the cases of concurrent runs."""
    directory = os.open(TESTS, os.O_RDONLY)
    try:
        fcntl.flock(directory, fcntl.LOCK_EX if item.get_closest_marker("alone") else fcntl.LOCK_SH)
        return (yield)
    finally:
        os.close(directory)


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem):
    """Forks, because a client library may crash, block in native code or leave threads behind."""
    if "launcher" not in pyfuncitem.funcargs:
        return None
    ours, theirs = multiprocessing.Pipe(duplex=False)
    child = multiprocessing.get_context("fork").Process(target=run_case, args=(pyfuncitem, theirs))
    child.start()
    theirs.close()
    try:
        outcome, text = ours.recv()
    except EOFError:
        outcome, text = "failed", "the case's process died"
    except BaseException:
        # The time limit of pytest-timeout, or an interrupt.
        os.kill(child.pid, signal.SIGUSR2)
        child.join(5)
        raise
    finally:
        child.kill()
        child.join()
    if outcome == "skipped":
        pytest.skip(text)
    if outcome == "failed":
        pytest.fail(text, pytrace=False)
    return True


def run_case(item, pipe):
    # Prints the stacks and exits. Unlike a handler in Python, it also runs while a client blocks in native code.
    faulthandler.register(signal.SIGUSR2, file=2, chain=True)
    result, function = ("passed", ""), item.obj
    try:
        item.funcargs["launcher"].join_group()
        with item.funcargs["launcher"].checking_brokers():
            function(**{name: item.funcargs[name] for name in inspect.signature(function).parameters})
            for check in item.funcargs["launcher"].final_checks:
                check()
    except pytest.skip.Exception as skip:
        result = "skipped", skip.msg
    except BaseException as error:  # noqa: B902 - every way to fail is a failure
        result = "failed", f"{type(error).__name__}: {error!s:.300}\n\n{traceback.format_exc()}"
    sys.stdout.flush()
    pipe.send(result)
    # Do not wait for the client's threads: the result is already known.
    os._exit(0)


# Reports


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport():
    report = yield
    if report.failed:
        report.sections += [(f"data and logs kept in {one.directory}", logs) for one in Launcher.opened if (logs := one.report())]
    return report


def pytest_terminal_summary(terminalreporter):
    passed = {report.nodeid for report in terminalreporter.getreports("passed")}
    for report in terminalreporter.getreports("rerun"):
        if report.nodeid in passed:
            terminalreporter.write_sep("_", f"FLAKY {report.nodeid}: passed only when repeated", yellow=True)
            terminalreporter.write_line("\n".join([report.longreprtext, *(text for _, text in report.sections)]))
