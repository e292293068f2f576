"""Reads which sections of an ELF object file refer to which. `readelf` takes minutes for that, and cuts long names."""

import struct
from pathlib import Path

# 64 bits, the least significant byte first.
MAGIC = b"\x7fELF\x02\x01"
HEADER = struct.Struct("<II16xQQII16x")
SYMBOLS, RELOCATIONS, LARGE_INDEXES = 2, 4, 18
# An index that does not fit into 16 bits stands elsewhere.
ELSEWHERE, FIRST_SPECIAL = 0xFFFF, 0xFF00


def references(path: Path) -> dict[str, set[str]]:
    """All sections by name, with those to which they refer. Nothing for a file of another format."""
    data = path.read_bytes()
    if not data.startswith(MAGIC):
        return {}
    table, count, names_index = struct.unpack_from("<Q12xHH", data, 40)
    _, _, _, large_count, large_names_index, _ = HEADER.unpack_from(data, table)
    headers = list(HEADER.iter_unpack(data[table : table + HEADER.size * (count or large_count)]))
    names_at = headers[large_names_index if names_index == ELSEWHERE else names_index][2]
    names = [data[names_at + at : data.index(0, names_at + at)].decode() for at, *_ in headers]

    def contents(wanted: int) -> list[tuple[int, bytes]]:
        return [(about, data[at : at + size]) for _, kind, at, size, _, about in headers if kind == wanted]

    large = [index for _, part in contents(LARGE_INDEXES) for (index,) in struct.iter_unpack("<I", part)]
    small = [index for _, part in contents(SYMBOLS) for (index,) in struct.iter_unpack("<6xH16x", part)]
    section_of = [
        large[symbol] if index == ELSEWHERE else index if index < FIRST_SPECIAL else 0
        for symbol, index in enumerate(small)
    ]
    found: dict[str, set[str]] = {name: set() for name in names}
    for section, part in contents(RELOCATIONS):
        found[names[section]].update(names[section_of[symbol]] for (symbol,) in struct.iter_unpack("<12xI8x", part))
    return found
