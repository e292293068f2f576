"""The list of the program's functions by who calls them, in `functions.txt`.

A function stands there as a checksum of its name: the names of generic functions would fill many megabytes.
"""

import re
import subprocess
import zlib
from pathlib import Path

LIST = Path(__file__).with_name("functions.txt")
HEAD = "# Written by `make layout`: checksums of the names of the program's functions, by who calls them.\n"
# The last group. All others are linked side by side, in their order.
UNCALLED = "uncalled"
PER_LINE = 16


def output(*command: str | Path, given: str | None = None) -> str:
    return subprocess.run(command, input=given, stdout=subprocess.PIPE, text=True, check=True).stdout


def checksums(symbols: list[str]) -> list[str]:
    """They are the same with another compiler and for another processor: the names are taken without any hash."""
    # The optimiser appends numbers.
    bare = "".join(re.sub(r"(\.llvm)?\.\d+$", "", symbol) + "\n" for symbol in symbols)
    names = output("c++filt", "--no-verbose", "--no-recurse-limit", given=bare).splitlines()
    return [f"{zlib.crc32(name.encode()) >> 4:07x}" for name, _ in zip(names, symbols, strict=True)]


def read() -> dict[str, set[str]]:
    groups: dict[str, set[str]] = {}
    for part in LIST.read_text().split("\n[")[1:]:
        name, sums = part.split("]")
        groups[name] = set(sums.split())
    return groups


def write(groups: dict[str, set[str]]) -> None:
    lines = []
    for name, sums in groups.items():
        ordered = sorted(sums)
        lines.append(f"[{name}]\n")
        lines.extend(" ".join(ordered[at : at + PER_LINE]) + "\n" for at in range(0, len(ordered), PER_LINE))
    LIST.write_text(HEAD + "".join(lines))
