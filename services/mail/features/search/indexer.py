"""Brings the index up to date with the mailboxes. It may be killed at any point. As a program, it makes one round."""

import fcntl
import json
import os
import resource
import shutil
from collections.abc import Iterator
from contextlib import suppress
from itertools import groupby
from typing import NamedTuple

from mail_folder import BOXES, INDEX, LINE, UID_LIST, Folder, Unanswerable, entries, folders, names_in
from message_text import read_texts
from segment import Damaged, NewSegment, Segment

SETTINGS = "/run/thermidor/current/settings"
NO_HEAT_WANTED = "/etc/thermidor/no-heat-wanted"
WORK = "/run/search/work"
# Fewer new messages than this are not worth a write: each search reads them.
UNINDEXED_MIN = 20
# The segments that a round makes while no heat is wanted and no search has missed them.
UNHEATED_SEGMENTS = 5
# For each process. Reading a message can take fifty times its size.
MEMORY_MAX = 512 << 20


class Range(NamedTuple):
    path: str | None
    lines: bytes
    is_outdated: bool
    is_small: bool


def limit_memory() -> None:
    resource.setrlimit(resource.RLIMIT_DATA, (MEMORY_MAX, MEMORY_MAX))


def spare_margins() -> float:
    """The free space beyond what Postfix demands, in margins of a twentieth of the volume or 1 GiB."""
    with open(SETTINGS) as file:
        message_max = next(int(line.partition("=")[2]) for line in file if line.startswith("message_max_bytes="))
    volume = shutil.disk_usage(BOXES)
    return (volume.free - 2 * message_max) / min(volume.total / 20, 1 << 30)


def keep_only(directory: str, names: set[str]) -> None:
    for name in set(entries(directory)) - names:
        shutil.rmtree(f"{directory}/{name}")


def stamp(folder: Folder) -> str:
    """Changes with the folder's messages, and with its index."""
    paths = [f"{folder.path}/{name}" for name in (UID_LIST, "new", "cur")] + [folder.index]
    return str([os.stat(path).st_ctime_ns for path in paths if os.path.exists(path)])


def examine(path: str | None, lines: bytes, files: dict[bytes, bytes]) -> Range:
    names = names_in(lines)
    absent = [uid for uid, name in names.items() if name not in files]
    if path is None:
        return Range(path, lines, len(names) - len(absent) >= UNINDEXED_MIN, True)
    with suppress(Damaged, FileNotFoundError), open(path, "rb") as file:
        segment = Segment(file)
        if segment.section("lines") == lines and list(segment.integers("absent")) == absent:
            return Range(path, lines, False, segment.fullness < 0.5)
    return Range(path, lines, True, True)


def make_segments(folder: Folder, lines: bytes, files: dict[bytes, bytes]) -> Iterator[str]:
    segment = NewSegment()
    for line in LINE.finditer(lines):
        try:
            texts = read_texts(files[line[2]]) if line[2] in files else None
        except FileNotFoundError:
            # One that was renamed since the listing counts as absent, so searches look for it until the next round.
            texts = None
        except MemoryError:
            print(f"thermidor: {os.fsdecode(files[line[2]])!r} is too large for the search index", flush=True)
            segment.skipped.append(int(line[1]))
            texts = {}
        segment.add(line[0], int(line[1]), texts)
        if segment.fullness() >= 1 or line.end() == len(lines):
            os.makedirs(folder.index, exist_ok=True)
            with open(f"{folder.index}/new", "wb") as file:
                segment.write(file)
                # Or unwritten segments would pile up, and a delivery's sync would wait for all of them.
                file.flush()
                os.fdatasync(file)
            path = f"{folder.index}/{int(line[1])}"
            os.rename(file.name, path)
            yield path
            segment = NewSegment()


class Round:
    def __init__(self, is_urgent: bool) -> None:
        self.is_urgent, self.added = is_urgent, 0

    def may_write(self, is_replacement: bool) -> bool:
        is_due = is_replacement or self.is_urgent or self.added < UNHEATED_SEGMENTS
        return (is_due or not os.path.exists(NO_HEAT_WANTED)) and spare_margins() >= 2

    def replace(self, folder: Folder, ranges: list[Range], files: dict[bytes, bytes]) -> bool:
        """Returns whether it has finished. Outdated segments go in any case: they may have the text of deleted mail."""
        old, made = {one.path for one in ranges if one.path}, set[str]()
        segments = make_segments(folder, b"".join(one.lines for one in ranges), files)
        try:
            while self.may_write(len(made) < len(old)):
                if (path := next(segments, None)) is None:
                    return True
                made.add(path)
                self.added += len(made) > len(old)
            return False
        finally:
            for path in old - made:
                with suppress(FileNotFoundError):
                    os.unlink(path)

    def update(self, folder: Folder) -> bool:
        """Returns whether it has finished. Small segments are merged with an outdated neighbour."""
        with suppress(FileNotFoundError):
            os.unlink(f"{folder.index}/new")
        listed = list(folder.ranges())
        files = folder.files({name for _, lines in listed for name in names_in(lines).values()})
        ranges = [examine(path, lines, files) for path, lines in listed]
        runs = [list(run) for _, run in groupby(ranges, lambda one: one.is_small)]
        return all([self.replace(folder, run, files) for run in runs if any(one.is_outdated for one in run)])

    def run(self) -> None:
        fcntl.flock(os.open(WORK, os.O_RDONLY), fcntl.LOCK_EX)
        before: dict[str, str] = {}
        finished: dict[str, str] = {}
        with suppress(FileNotFoundError, json.JSONDecodeError), open(f"{WORK}/finished") as file:
            before = json.load(file)
        accounts = set(entries(BOXES)) if spare_margins() >= 1 else set()
        keep_only(INDEX, accounts)
        for account in accounts:
            by_guid = {folder.guid: folder for folder in folders(account)}
            keep_only(f"{INDEX}/{account}", set(by_guid))
            for folder in by_guid.values():
                try:
                    now = stamp(folder)
                    # One whose index has changed is examined once more.
                    if before.get(folder.index) == now or (self.update(folder) and stamp(folder) == now):
                        finished[folder.index] = now
                except (OSError, ValueError, MemoryError, Unanswerable) as error:
                    print(f"thermidor: {folder.path!r} was not indexed: {type(error).__name__}: {error}", flush=True)
        with open(f"{WORK}/finished", "w") as file:
            json.dump(finished, file)


if __name__ == "__main__":
    limit_memory()
    Round(is_urgent=True).run()
