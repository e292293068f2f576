#!/usr/bin/python3 -B
"""Links like `cc`, and puts those functions of `thermidor` side by side that a radiator calls, and their constants.

The kernel maps a program in pieces of 64 KiB and more, so a few functions all over it make all of it resident.
Functions that the list does not know come next to the called ones: a list that has aged costs little.
"""

import os
import platform
import re
import subprocess
import sys
import tempfile
from pathlib import Path

import functions
import object_file


def called_code(sections: list[str]) -> list[list[str]]:
    """The sections of functions, by group; the last group has those that the list does not know."""
    code = [section for section in sections if re.fullmatch(r"\.text\.(unlikely\.)?(_R|_ZN)[\w.$]+", section)]
    groups = functions.read()
    uncalled = groups.pop(functions.UNCALLED)
    ranks = {checksum: rank for rank, sums in enumerate(groups.values()) for checksum in sums}
    ranked: list[list[str]] = [[] for _ in range(len(groups) + 1)]
    for section, checksum in zip(code, functions.checksums([section[section.index("_") :] for section in code])):
        if checksum not in uncalled:
            ranked[ranks.get(checksum, len(groups))].append(section)
    return ranked


def constants(code: list[list[str]], refers_to: dict[str, set[str]]) -> list[list[str]]:
    """For each group the constants that it is the first to use, also through tables of addresses."""
    left = {section for section in refers_to if re.fullmatch(r"\.(rodata|data\.rel\.ro)\.[\w.$]+", section)}
    groups = []
    for group in code:
        reached = list(group)
        for section in reached:
            found = left & refers_to[section]
            left -= found
            reached.extend(sorted(found))
        groups.append([section for section in reached if section.startswith(".rodata")])
    return groups


def output_section(before: str, groups: list[list[str]]) -> str:
    # What is written in C and assembly, mostly cryptography, comes in libraries.
    lines = [f"*.rlib:({before} {before}.*)", *("*(" + "\n".join(group) + ")" for group in groups if group)]
    return f"SECTIONS {{ {before}.called : {{\n" + "\n".join(lines) + f"\n}} }} INSERT BEFORE {before};\n"


def script(objects: list[str]) -> str:
    """A linker script that GNU ld and LLD add to their own."""
    refers_to = {name: to for path in objects for name, to in object_file.references(Path(path)).items()}
    code = called_code(list(refers_to))
    # The linker merges equal strings and numbers, so they can't be told apart.
    data = [[".rodata.str*", ".rodata.cst*"], *constants(code, refers_to)]
    return output_section(".rodata", data) + output_section(".text", code)


def packed_relocations() -> list[str]:
    """Saves a megabyte that every start reads. A linker that can't do it only warns."""
    name, version = platform.libc_ver()
    is_understood = name == "glibc" and tuple(map(int, version.split("."))) >= (2, 36)
    dependency = Path(__file__).with_name("needs_libc_2_36.c")
    return ["-Wl,-z,pack-relative-relocs", "-fPIC", str(dependency)] if is_understood else []


def main(arguments: list[str]) -> int:
    target = os.environ.get("CARGO_BUILD_TARGET", "").upper().replace("-", "_")
    linker = os.environ.get(f"CARGO_TARGET_{target}_LINKER", "cc")
    result = Path(arguments[arguments.index("-o") + 1]).name if "-o" in arguments else ""
    if not re.fullmatch(r"thermidor-[0-9a-f]{16}", result):
        return subprocess.call([linker, *arguments])
    with tempfile.NamedTemporaryFile("w", suffix=".ld") as file:
        file.write(script([argument for argument in arguments if argument.endswith(".o")]))
        file.flush()
        return subprocess.call([linker, *packed_relocations(), *arguments, "-T", file.name])


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
