"""Searches a folder. Each message in its list of UIDs is either looked up in a sound segment or read."""

import os
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import NamedTuple

from indexer import UNINDEXED_MIN
from mail_folder import Folder, Unanswerable, names_in
from message_text import Texts, read_texts
from segment import Damaged, Segment

# Dovecot reads faster, but compares letter by letter. It gets a search that has more messages to read than this, unless it
# would have to read ten times as many. It checks the matches of `hdr` in any case, so there only the speed counts.
READ_MAX, HDR_READ_MAX = 50_000, 500
LISTINGS_MAX = 5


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


def read_all(folder: Folder, files: dict[bytes, bytes], fields: set[str]) -> Iterator[tuple[bytes, Texts]]:
    """Follows the files that are renamed meanwhile, as each one is when its flags change."""
    for _ in range(LISTINGS_MAX):
        renamed = set()
        for name, path in files.items():
            try:
                yield name, read_texts(path, fields)
            except FileNotFoundError:
                renamed.add(name)
        if not (files := folder.files(renamed)):
            return
    raise Unanswerable("the folder keeps changing")


def search(
    folder: Folder, query: Query, next_uid_min: int, ask_for_index: Callable[[], None], keep_alive: Callable[[], None]
) -> list[int]:
    found: list[int] = []
    unknown: dict[int, bytes] = {}
    for path, lines in folder.ranges(next_uid_min):
        matches, others = look_up(path, lines, query)
        found += matches
        unknown |= others
        keep_alive()
    files = folder.files(set(unknown.values()))
    if len(files) >= UNINDEXED_MIN:
        ask_for_index()
    fields = {field for term in query.terms for field in term.fields}
    read_max = HDR_READ_MAX if fields == {"hdr"} else READ_MAX
    if len(files) > read_max and len(files) > sum(lines.count(b"\n") for _, lines in folder.ranges()) // 10:
        raise Unanswerable("the folder is not indexed yet")
    matching = set()
    for name, texts in read_all(folder, files, fields):
        keep_alive()
        if query.matches(texts):
            matching.add(name)
    return sorted(found + [uid for uid, name in unknown.items() if name in matching])
