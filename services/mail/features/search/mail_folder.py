"""A folder of a Maildir, as its `dovecot-uidlist` describes it. Nothing here writes or locks."""

import bisect
import os
import re
import time
from collections.abc import Iterator
from contextlib import suppress

BOXES = "/srv/mail/boxes"
INDEX = "/srv/mail/.thermidor-cache/search"
UID_LIST = "dovecot-uidlist"
HEADER = re.compile(rb"3 V\d+ N(\d+) G([0-9a-f]{32})\b")
LINE = re.compile(rb"^(\d+) (?:[^ :\n][^ \n]* )*:([^:/\n]+).*\n", re.M)
# More than the step of a file system's clock.
TICK_S = 0.02


class Unanswerable(Exception):
    """Dovecot has to read the messages itself."""


def names_in(lines: bytes) -> dict[int, bytes]:
    """By UID, the part of each file's name that never changes."""
    names = {int(uid): name for uid, name in LINE.findall(lines)}
    if len(names) != lines.count(b"\n"):
        raise Unanswerable("the list of UIDs is malformed")
    return names


def uid_at(lines: bytes, offset: int) -> int:
    start = lines.rfind(b"\n", 0, offset) + 1
    return int(lines[start : lines.index(b" ", start)])


class Folder:
    def __init__(self, account: str, path: str, guid: str) -> None:
        self.path, self.guid, self.index = path, guid, f"{INDEX}/{account}/{guid}"

    def ranges(self, next_uid_min: int = 0) -> Iterator[tuple[str | None, bytes]]:
        """Divides all lines of the list among the segments, which are named for their last UID. The rest comes last."""
        with open(f"{self.path}/{UID_LIST}", "rb") as file:
            header, lines = HEADER.match(file.readline()), file.read()
        # Dovecot may be writing a line.
        start, length = 0, lines.rfind(b"\n") + 1
        last_uid = uid_at(lines, length - 1) if length else 0
        if not header or header[2].decode() != self.guid or max(int(header[1]), last_uid + 1) < next_uid_min:
            raise Unanswerable("the list of UIDs is not up to date")
        for name in sorted(filter(str.isdecimal, entries(self.index)), key=int):
            end = bisect.bisect(range(length), int(name), start, key=lambda offset: uid_at(lines, offset))
            yield f"{self.index}/{name}", lines[start:end]
            start = end
        yield None, lines[start:length]

    def files(self, names: set[bytes]) -> dict[bytes, bytes]:
        """The paths of those of these messages that exist. The list also has some that were deleted."""
        found: dict[bytes, bytes] = {}
        places = [os.fsencode(f"{self.path}/{place}/") for place in ("new", "cur")]
        for _ in range(5):
            began = time.time()
            for place in places:
                if len(found) < len(names):
                    found |= {name: place + one for one in os.listdir(place) if (name := one.partition(b":")[0]) in names}
            # A listing can miss a file that is renamed meanwhile.
            changes = [os.stat(place).st_ctime for place in places]
            if len(found) == len(names) or not any(began - TICK_S <= change <= time.time() for change in changes):
                return found
            time.sleep(TICK_S)
        raise Unanswerable("the folder keeps changing")


def entries(directory: str) -> list[str]:
    try:
        return os.listdir(directory)
    except FileNotFoundError:
        return []


def folders(account: str) -> Iterator[Folder]:
    for path, below, _ in os.walk(f"{BOXES}/{account}/Maildir"):
        below[:] = set(below) - {"cur", "new", "tmp"}
        header = None
        with suppress(FileNotFoundError), open(f"{path}/{UID_LIST}", "rb") as file:
            header = HEADER.match(file.readline())
        if header:
            yield Folder(account, path, header[2].decode())
