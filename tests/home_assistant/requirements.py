"""Prints the packages that these integrations of Home Assistant need: requirements.py INTEGRATION...

Home Assistant would install them when it starts, but the tests reach no mirror.
"""

import json
import sys
from importlib.resources import files


def requirements(integration):
    manifest = json.loads((files("homeassistant") / "components" / integration / "manifest.json").read_text())
    return set(manifest.get("requirements", [])).union(*map(requirements, manifest.get("dependencies", [])))


print(*sorted(set().union(*map(requirements, sys.argv[1:]))), sep="\n")
