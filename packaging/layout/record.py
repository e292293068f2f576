#!/usr/bin/python3 -B
"""Writes `functions.txt`: runs homes of `make bench` with a breakpoint at each function."""

import os
import platform
import re
import shutil
import struct
import subprocess
import sys
from collections import Counter, defaultdict
from pathlib import Path

import functions

HERE = Path(__file__).resolve().parent
BUILT = HERE.parent.parent / "target" / "release"
# The bench keeps its figures in the folder above its own.
WORK = BUILT.with_name("layout") / "traced"
BREAKPOINT = 0xCC
RADIATORS = 3
# A group, the command whose functions it has, and how many of its processes must have called them. A function is in the
# first that fits. The guard locks what it has touched, so it comes first.
GROUPS = [
    ("watchdog", "volume-watchdog", 1),
    ("guard", "guard", 1),
    ("ingress", "ingress", 1),
    ("volume", "volume-process", 1),
    ("daemon", "run", RADIATORS),
    ("some-daemons", "run", 1),
]


def symbols_by_address(program: Path) -> dict[int, list[str]]:
    """Rust's functions. Those that are alike have one address."""
    symbols = defaultdict(list)
    for address, symbol in re.findall(r"^(\w+) [tT] (_R\S+|_ZN\S+)$", functions.output("nm", program), re.MULTILINE):
        symbols[int(address, 16)].append(symbol)
    return symbols


def copy_with_breakpoints(program: Path, addresses: list[int]) -> None:
    headers = functions.output("readelf", "--program-headers", "--wide", program)
    (code,) = re.findall(r"LOAD +(\w+) (\w+) \w+ (\w+) \w+ R E", headers)
    offset, start, length = (int(number, 16) for number in code)
    contents = bytearray(program.read_bytes())
    (WORK / "code").write_bytes(bytes(start) + contents[offset : offset + length])
    for address in addresses:
        contents[address - start + offset] = BREAKPOINT
    copy, library = WORK / program.name, WORK / "first_calls.so"
    copy.write_bytes(contents)
    copy.chmod(0o755)
    flags = ["-shared", "-fPIC", "-O2", "-Wall", "-Wextra", "-Werror", f'-DFOLDER="{WORK}"']
    functions.output("cc", *flags, HERE / "first_calls.c", "-o", library)
    functions.output("patchelf", "--add-needed", library, copy)


def callers(command: str) -> Counter[int]:
    """How many processes of a command have called each address."""
    files = list(WORK.glob(f"calls/{command}.*"))
    if not files:
        sys.exit(f"no `thermidor {command}` has run")
    return Counter(address for file in files for (address,) in set(struct.iter_unpack("Q", file.read_bytes())))


def bench(group: str, **settings: str) -> None:
    environment = {f"THERMIDOR_BENCH_{name.upper()}": value for name, value in settings.items()}
    subprocess.run([WORK / "thermidor-bench", group], env=os.environ | environment, cwd=WORK, check=True)


def main() -> None:
    if platform.machine() != "x86_64":
        sys.exit("the list is recorded on x86-64; it serves all processors")
    shutil.rmtree(WORK, ignore_errors=True)
    (WORK / "calls").mkdir(parents=True)
    symbols = symbols_by_address(BUILT / "thermidor")
    copy_with_breakpoints(BUILT / "thermidor", list(symbols))
    for name in "thermidor-bench", "thermidor-lab":
        shutil.copy(BUILT / name, WORK)
    bench("footprint", footprint="idle_rss", idle_s="70")
    calls = {command: callers(command) for _, command, _ in GROUPS}
    # What a guard calls to fence must lie among the pages that it has locked.
    bench("events", events="cable_pulled,lid_closed")
    calls["guard"] = callers("guard")
    every = [symbol for names in symbols.values() for symbol in names]
    checksum = dict(zip(every, functions.checksums(every)))
    groups, left = {}, set(checksum.values())
    for group, command, least in GROUPS:
        called = (address for address, count in calls[command].items() if count >= least)
        groups[group] = left & {checksum[symbol] for address in called for symbol in symbols[address]}
        left -= groups[group]
    groups[functions.UNCALLED] = left
    functions.write(groups)
    print(", ".join(f"{group}: {len(sums)}" for group, sums in groups.items()))


if __name__ == "__main__":
    main()
