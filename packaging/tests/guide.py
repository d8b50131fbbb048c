"""Runs the commands of a page in docs/operators."""

import os
import re
import select
import subprocess

from machine import REPOSITORY

# Only a failing test waits this long.
TIMEOUT_S = 400


class Guide:
    """One bash session in the directory of an administrator. It ends at the first command that fails."""

    def __init__(self, work, page):
        self.directory = work / "administrator"
        self.directory.mkdir()
        self.text = (REPOSITORY / "docs/operators" / page).read_text()
        self.remaining = [(section.split("\n")[0], block) for section in self.text.split("\n## ")
                          for block in re.findall(r"^```sh\n(.*?)^```", section, re.M | re.S)]
        environment = {**os.environ, "PATH": f"{work}/stage/out/bin:{os.environ['PATH']}"}
        self.bash = subprocess.Popen(["bash", "-eo", "pipefail"], cwd=self.directory, env=environment,
                                     stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def shell(self, script):
        """Returns the standard output of `script`."""
        (self.directory / "script").write_text(script)
        print("source ./script </dev/null >stdout 2>stderr; echo", file=self.bash.stdin, flush=True)
        has_ended = select.select([self.bash.stdout], [], [], TIMEOUT_S)[0]
        output, errors = ((self.directory / name).read_text() for name in ("stdout", "stderr"))
        assert has_ended and self.bash.stdout.readline(), f"failed or timed out:\n{script}\n{output}{errors}"
        return output

    def failure(self, command):
        """Returns the output of a command that must fail."""
        return self.shell(f"if {command} 2>&1; then exit 1; fi")

    def follow(self, heading):
        """Runs the page's next block of commands under `heading`."""
        _, block = self.remaining.pop([it for it, _ in self.remaining].index(heading))
        print(f"       {heading}", flush=True)
        return self.shell(block)
