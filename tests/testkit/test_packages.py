"""The package of each language, installed as the guide says, with its example and the cases in `packages/`."""

import os
import re
import shutil
import socket
import subprocess
import time
from pathlib import Path

import pytest
from highwater_testkit import ClusterError

from clients.cases.external import NODE_ENVIRONMENT
from harness.process import ENVIRONMENT, run

from .clients import LIMIT_S
from .test_examples import EXAMPLES, KIT, PYTEST, ROOT, installed  # noqa: F401

# One worker installs the packages, because Maven's local repository is shared.
pytestmark = [pytest.mark.timeout(900), pytest.mark.xdist_group("testkit-packages")]
each_language = pytest.mark.parametrize("project", ["python", "go", "node", "java"], indirect=True)
CASES = Path(__file__).parent / "packages"
MAVEN = ["mvn", "-q", "-B", "-DforkCount=0"]
NPM_INSTALL = ["npm", "install", "--save-dev", "--no-audit", "--no-fund"]
VARIABLES = NODE_ENVIRONMENT | {"CGO_ENABLED": "0", "PYTHONPATH": str(KIT / "python"),
                               "MAVEN_OPTS": os.environ.get("MAVEN_OPTS", "") + " -XX:TieredStopAtLevel=1"}


class Project:
    """A copy of the example of a language, with the cases."""

    def __init__(self, language, directory):
        self.language, self.directory = language, directory / language
        shutil.copytree(EXAMPLES / language, self.directory, ignore=shutil.ignore_patterns("target", "node_modules"))
        name = {"python": "cases.py", "go": "cases_test.go", "node": "cases.mjs", "java": "src/test/java/Cases.java"}[language]
        shutil.copy(CASES / Path(name).name, self.directory / name)

    def execute(self, *command, passes=True, **variables):
        done = subprocess.run(command, cwd=self.directory, env=ENVIRONMENT | VARIABLES | variables, text=True, check=False,
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=600)
        assert (done.returncode == 0) == passes, done.stdout
        return done.stdout

    def install(self, source):
        if self.language == "go":
            self.execute("go", "mod", "edit", "-require=highwater/testkit@v0.0.0", f"-replace=highwater/testkit={source}")
        elif self.language == "node":
            run(ROOT / "tests/clients/setup", "--only", "node", os.environ["HIGHWATER_CLIENTS"])
            (self.directory / "package.json").write_text("{}")
            self.execute(*NPM_INSTALL, source)
        elif source.suffix == ".jar":
            self.execute(*MAVEN, "install:install-file", f"-Dfile={source}", f"-DpomFile={source.with_suffix('.pom')}")
        elif self.language == "java":
            self.execute(*MAVEN, "install", "-f", shutil.copytree(source, self.directory.parent / "package"))

    def run_case(self, name, passes=False, binary=None):
        command = {
            "python": [*PYTEST, "-s", f"cases.py::test_{name}"],
            "go": ["go", "test", "-vet=off", f"-run=Test_{name}"],
            "node": ["node", f"--test-name-pattern={name}", "cases.mjs"],
            "java": [*MAVEN, "test", f"-Dtest=Cases#{name}"],
        }[self.language]
        return self.execute(*command, passes=passes, HIGHWATER_TEST_KIT=binary or os.environ["HIGHWATER_TEST_KIT"],
                            HIGHWATER_TEST_TIMELINES=f"pages of {name}")

    def check_report(self):
        output = self.run_case("fails")
        assert 'unknown topic "missing"' in output
        assert re.search(r"(?s)highwater-testkit: seed 7\n.*node 1: FAULT reset \(and 1 more until", output), output
        [page] = (self.directory / "pages of fails").glob("*fails*.html")
        assert page.as_uri() in output and "The test failed" in page.read_text()


@pytest.fixture(scope="module")
def projects():
    return {}


@pytest.fixture
def project(request, projects, tmp_path_factory):
    if request.param not in projects:
        new = Project(request.param, tmp_path_factory.mktemp("project"))
        new.install(KIT / request.param)
        projects[request.param] = new
    return projects[request.param]


@pytest.mark.parametrize("project, command, summary", [
    ("go", ["go", "test", "-v", "-vet=off", "-count=1", "retry_test.go"], "--- PASS"),
    ("node", ["node", "--test"], "pass 1"),
    ("java", ["mvn", "-B", "test"], "Tests run: 5, Failures: 0"),
], indirect=["project"], ids=["go", "node", "java"])
def test_the_example_passes_with_the_binary_on_the_path(project, command, summary, installed):  # noqa: F811
    output = project.execute(*command, **installed)
    assert summary in output and "highwater-testkit: seed" not in output


@each_language
def test_a_failed_test_prints_the_report(project):
    project.check_report()


@each_language
def test_a_missing_binary_is_explained(project):
    assert re.search("the binary /missing/kit: .* set HIGHWATER_TEST_KIT", project.run_case("fails", binary="/missing/kit"))


@each_language
def test_an_invalid_option_is_explained(project):
    assert re.search("the cluster did not start.* 1 to 9 nodes", project.run_case("invalid"))


@each_language
def test_no_cluster_outlives_a_killed_test(project):
    address = re.search(r"listening on ([\d.]+):(\d+)", project.run_case("killed")).groups()
    with pytest.raises(ConnectionError):
        for _ in range(10 * LIMIT_S):
            socket.create_connection(address, LIMIT_S).close()
            time.sleep(0.1)


@pytest.mark.parametrize("project", ["node"], indirect=True)
class TestNode:
    def test_a_timeout_prints_the_report(self, project):
        assert "highwater-testkit: seed 0" in project.run_case("timeout")

    def test_an_unclosed_cluster_lets_the_process_exit(self, project):
        assert "pass 1" in project.run_case("unclosed", passes=True)

    def test_the_types_check_calls(self, project):
        project.execute(*NPM_INSTALL, "typescript@7.1.2", "@types/node@26.6.13")
        project.execute("node_modules/.bin/tsc", *"--strict --noEmit --checkJs --module nodenext --lib es2022 cases.mjs".split())


def test_the_types_have_every_operation(highwater):
    with pytest.raises(ClusterError) as error:
        highwater.call("")
    declared = re.findall(r"(?m)^  '([a-z-]+)':", (KIT / "node/index.d.ts").read_text())
    assert set(declared) == set(str(error.value).split("one of: ")[1].split(", "))


@pytest.mark.slow
def test_the_files_of_a_release_can_be_installed(tmp_path):
    subprocess.run([ROOT / "packaging/testkit-packages", tmp_path], env=ENVIRONMENT | VARIABLES, check=True)
    run("tar", "-xzf", *tmp_path.glob("*-go.tar.gz"), "-C", tmp_path)
    for language, pattern in ("go", "highwater-testkit"), ("node", "*.tgz"), ("java", "*.jar"):
        project = Project(language, tmp_path)
        project.install(*tmp_path.glob(pattern))
        project.check_report()
