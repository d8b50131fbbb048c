"""Lists the third-party code that is linked into a binary, for the notices and the bill of materials."""

import json
import re
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple
from urllib.parse import quote

ROOT = Path(__file__).resolve().parent.parent
# Debian package whose static library app/cli/build.rs links -> the licence under which it is used.
ARCHIVES = {
    "librocksdb-dev": "Apache-2.0 AND BSD-3-Clause",
    "libsnappy-dev": "BSD-3-Clause",
    "liblz4-dev": "BSD-2-Clause",
    "libbz2-dev": "bzip2-1.0.6",
    "zlib1g-dev": "Zlib",
    "libzstd-dev": "BSD-3-Clause",
    "libssl-dev": "Apache-2.0",
}
NOTICE = re.compile(r"(licen[cs]e|copying|copyright|notice)", re.I)


class Component(NamedTuple):
    """`licence` is an SPDX expression, `purl` a package URL, and `notices` are paths of licence texts."""

    name: str
    version: str
    licence: str
    purl: str
    notices: tuple


def components(*binaries):
    """The components of these Cargo packages, each once."""
    rust = output("rustc", "--version").split()[1]
    return [*(archives() if "highwater" in binaries else []),
            Component("rust-std", rust, "MIT OR Apache-2.0", f"pkg:generic/rust-std@{rust}", ()),
            *crates(binaries)]


def output(*command):
    return subprocess.run(command, cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True).stdout


def archives():
    for package, licence in ARCHIVES.items():
        notice = Path("/usr/share/doc", package, "copyright")
        if not notice.exists():
            sys.exit(f"packaging: {notice} is missing; build the packages on Debian, after ci/needs")
        name, version = output("dpkg-query", "-Wf", "${source:Package} ${source:Version}", package).split()
        yield Component(name, version, licence, f"pkg:deb/debian/{name}@{quote(version, ':')}?arch=source", (notice,))


def crates(binaries):
    tree = "".join(output("cargo", "tree", "--locked", "--quiet", "-p", binary, "--prefix", "none",
                          "--edges", "normal,no-proc-macro") for binary in binaries)
    linked = {tuple(line.split()[:2]) for line in tree.splitlines()}
    metadata = json.loads(output("cargo", "metadata", "--locked", "--quiet", "--format-version", "1"))
    for crate in sorted(metadata["packages"], key=lambda crate: crate["name"]):
        name, version = crate["name"], crate["version"]
        if crate["source"] and (name, f"v{version}") in linked:
            root = Path(crate["manifest_path"]).parent
            # zstd-sys compiles the C library in its subdirectory.
            notices = tuple(path for path in sorted([*root.glob("*"), *root.glob("zstd/LICENSE")])
                            if NOTICE.match(path.name) and path.is_file())
            # Older crates write MIT/Apache-2.0.
            licence = re.sub(r" */ *", " OR ", crate["license"])
            yield Component(name, version, licence, f"pkg:cargo/{name}@{quote(version)}", notices)
