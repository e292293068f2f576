"""Searches a folder. Each message in its list of UIDs is either looked up in a sound segment or read."""

import os
from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple

from indexer import UNINDEXED_MIN
from mail_folder import Folder, Unanswerable, names_in
from message_text import Texts, read_texts
from segment import Damaged, Segment

# Dovecot is quicker at reading more messages than this, unless it would have to read ten times as many.
READ_MAX = 500


class Term(NamedTuple):
    fields: tuple[str, ...]
    text: bytes
    is_negated: bool


class Query(NamedTuple):
    terms: list[Term]
    needs_all: bool

    def matches(self, texts: Texts) -> bool:
        results = (any(term.text in texts[field] for field in term.fields) != term.is_negated for term in self.terms)
        return all(results) if self.needs_all else any(results)

    def uids_in(self, segment: Segment) -> list[int]:
        uids = segment.integers("uids")
        everything = undecided = set(range(len(uids)))
        for term in self.terms:
            found: set[int] = set()
            for field in term.fields:
                found |= segment.containing(field, term.text, undecided - found if found else undecided)
            undecided = found if self.needs_all != term.is_negated else undecided - found
        return [uids[number] for number in (undecided if self.needs_all else everything - undecided)]


def look_up(path: str | None, lines: bytes, query: Query) -> tuple[list[int], dict[int, bytes]]:
    """The matches among these lines, and the messages about which the segment says nothing."""
    if path is not None:
        with suppress(FileNotFoundError), open(path, "rb") as file:
            try:
                segment = Segment(file)
                if segment.section("skipped"):
                    raise Unanswerable("a message is too large for the index")
                found, made_from, absent = query.uids_in(segment), segment.section("lines"), set(segment.integers("absent"))
            except Damaged:
                print(f"thermidor: {path} is unusable and will be rebuilt", flush=True)
                os.unlink(path)
            else:
                if made_from == lines and not absent:
                    return found, {}
                now = names_in(lines)
                then = now if made_from == lines else names_in(made_from)
                unknown = {uid: name for uid, name in now.items() if uid in absent or then.get(uid) != name}
                return [uid for uid in found if uid in now and uid not in unknown], unknown
    return [], names_in(lines)


def search(folder: Folder, query: Query, next_uid_min: int, ask_for_index: Callable[[], None]) -> list[int]:
    found: list[int] = []
    unknown: dict[int, bytes] = {}
    for path, lines in folder.ranges(next_uid_min):
        matches, others = look_up(path, lines, query)
        found += matches
        unknown |= others
    files = folder.files(set(unknown.values()))
    if len(files) >= UNINDEXED_MIN:
        ask_for_index()
    if len(files) > READ_MAX and len(files) > sum(lines.count(b"\n") for _, lines in folder.ranges()) // 10:
        raise Unanswerable("the folder is not indexed yet")
    found += [uid for uid, name in unknown.items() if name in files and query.matches(read_texts(files[name]))]
    return sorted(found)
