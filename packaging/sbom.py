"""Prints the validated bill of materials of both binaries, in CycloneDX 1.6. `packaging/release` runs it.

    sbom.py BROKER    the binary that reports the version and the commit

The components are those of this checkout and this machine, so the binaries must have been built here.
"""

import json
import os
import sys
from datetime import UTC, datetime

from components import components, output
from cyclonedx.schema import SchemaVersion
from cyclonedx.spdx import is_expression
from cyclonedx.validation.json import JsonStrictValidator

BINARIES = ["highwater", "highwater-testkit"]


def entry(kind, reference, name, version, licence, **others):
    # The schema accepts any text as an expression.
    if not is_expression(licence):
        sys.exit(f"sbom: the licence of {name} is not an SPDX expression: {licence}")
    return {"type": kind, "bom-ref": reference, "name": name, "version": version,
            "licenses": [{"expression": licence}], **others}


def document(version, commit):
    linked = {binary: components(binary) for binary in BINARIES}
    libraries = sorted(set().union(*linked.values()))
    source = {"pedigree": {"commits": [{"uid": commit}]}} if commit else {}
    return {
        "bomFormat": "CycloneDX",
        "specVersion": "1.6",
        "version": 1,
        "metadata": {
            "timestamp": datetime.fromtimestamp(int(os.environ["SOURCE_DATE_EPOCH"]), UTC).isoformat(),
            "component": entry("application", "release", "Highwater", version, "Apache-2.0", **source),
        },
        "components": [entry("application", binary, binary, version, "Apache-2.0") for binary in BINARIES]
        + [entry("library", it.purl, it.name, it.version, it.licence, purl=it.purl) for it in libraries],
        "dependencies": [{"ref": "release", "dependsOn": BINARIES}]
        + [{"ref": binary, "dependsOn": [it.purl for it in linked[binary]]} for binary in BINARIES],
    }


def main():
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    build = json.loads(output(sys.argv[1], "version", "-o", "json"))
    text = json.dumps(document(build["version"], build["commit"]), indent=2)
    if error := JsonStrictValidator(SchemaVersion.V1_6).validate_str(text):
        sys.exit(f"sbom: the document is not valid CycloneDX: {error}")
    print(text)


if __name__ == "__main__":
    main()
