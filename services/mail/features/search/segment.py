"""A file of the index: the words and texts of a range of messages. It never changes, and all of it is checksummed.

A line with a checksum and a table of contents is followed by these sections:

lines                the lines of `dovecot-uidlist` that it was made from
uids, absent         the UIDs of its messages, which are numbered in this order, and of the lines without a file
skipped              the UIDs of messages that were too large to read; with any, the segment answers nothing
FIELD.words          each run of characters between white space, once, on a line of its own
FIELD.numbers        for each word, the messages that have it; FIELD.numbers.at says where each list begins
FIELD.texts          each message's text, compressed; FIELD.texts.at says where each begins
FIELD.long           the messages whose words are not listed
"""

import json
import os
import zlib
from array import array
from collections import defaultdict
from itertools import accumulate
from typing import BinaryIO

from message_text import FIELDS, Texts

# Seeds the first checksum. Raise it when the layout or a message's text changes, and every segment is made again.
FORMAT = 3
# These bound the memory for making a segment, and the work after a message is deleted.
MESSAGES_MAX, WORDS_MAX, BYTES_MAX, TEXT_BYTES_MAX = 1000, 150_000, 16 << 20, 1 << 20
# Reading a text costs about as much as looking up this many words.
WORDS_PER_TEXT = 30


class Damaged(Exception):
    pass


class NewSegment:
    def __init__(self) -> None:
        self.lines, self.uids, self.absent, self.size = bytearray(), array("I"), array("I"), 0
        self.skipped = array("I")
        self.words = {field: defaultdict[bytes, bytearray](bytearray) for field in FIELDS}
        self.texts: dict[str, list[bytes]] = {field: [] for field in FIELDS}
        self.long = {field: bytearray() for field in FIELDS}

    def add(self, line: bytes, uid: int, texts: Texts | None) -> None:
        self.lines += line
        if texts is None:
            self.absent.append(uid)
            return
        number = array("H", [len(self.uids)]).tobytes()
        self.uids.append(uid)
        for field, text in texts.items():
            self.size += len(text)
            self.texts[field].append(zlib.compress(text, 3) if text else b"")
            if len(text) > TEXT_BYTES_MAX:
                self.long[field] += number
                continue
            words = self.words[field]
            for word in set(text.split()):
                words[word] += number

    def fullness(self) -> float:
        words = sum(map(len, self.words.values()))
        return max(len(self.uids) / MESSAGES_MAX, words / WORDS_MAX, self.size / BYTES_MAX)

    def write(self, file: BinaryIO) -> None:
        sections = {"lines": bytes(self.lines), "uids": self.uids.tobytes(), "absent": self.absent.tobytes()}
        sections["skipped"] = self.skipped.tobytes()
        for field in FIELDS:
            sections[f"{field}.long"] = bytes(self.long[field])
            sections[f"{field}.words"] = b"\n".join([b"", *self.words[field], b""])
            for name, items in ("numbers", list(map(bytes, self.words[field].values()))), ("texts", self.texts[field]):
                sections[f"{field}.{name}.at"] = array("I", accumulate(map(len, items), initial=0)).tobytes()
                sections[f"{field}.{name}"] = b"".join(items)
        starts = accumulate(map(len, sections.values()), initial=0)
        places = {name: (start, len(data), zlib.crc32(data)) for (name, data), start in zip(sections.items(), starts)}
        contents = json.dumps([self.fullness(), places]).encode() + b"\n"
        file.writelines([b"%08x" % zlib.crc32(contents, FORMAT), contents, *sections.values()])


class Segment:
    fullness: float
    places: dict[str, tuple[int, int, int]]

    def __init__(self, file: BinaryIO) -> None:
        checksum, contents = file.read(8), file.readline(8192)
        if checksum != b"%08x" % zlib.crc32(contents, FORMAT):
            raise Damaged
        self.fullness, self.places = json.loads(contents)
        self.descriptor, self.start = file.fileno(), file.tell()

    def section(self, name: str) -> bytes:
        start, length, checksum = self.places[name]
        data = os.pread(self.descriptor, length, self.start + start)
        if zlib.crc32(data) != checksum:
            raise Damaged
        return data

    def integers(self, name: str) -> array[int]:
        return array("I", self.section(name))

    def with_piece(self, field: str, words: bytes, piece: bytes, among: set[int]) -> set[int]:
        """The messages with a word that contains this. A line break at an end of it stands for that end of the word;
        with one, there may be too many."""
        at = words.find(piece)
        if at < 0:
            return set()
        numbers, starts = memoryview(self.section(f"{field}.numbers")), self.integers(f"{field}.numbers.at")
        without, word, counted, steps = set(among), -1, 0, 0
        while at >= 0 and without:
            if (steps := steps + 1) > WORDS_PER_TEXT * len(without):
                without -= self.by_reading(field, piece.strip(), without)
                break
            word += words.count(b"\n", counted, at + 1)
            without.difference_update(numbers[starts[word] : starts[word + 1]].cast("H"))
            counted = words.index(b"\n", at + 1)
            at = words.find(piece, counted)
        return among - without

    def containing(self, field: str, text: bytes, among: set[int]) -> set[int]:
        """Takes and returns numbers of messages."""
        long = among.intersection(array("H", self.section(f"{field}.long")))
        found, words = among - long if long else among, self.section(f"{field}.words")
        pieces = text.split()
        for number, piece in enumerate(pieces):
            anchored = b"\n" * (number > 0) + piece + b"\n" * (number < len(pieces) - 1)
            found = found and self.with_piece(field, words, anchored, found)
        if pieces == [text]:
            return found | self.by_reading(field, text, long)
        return self.by_reading(field, text, found | long)

    def by_reading(self, field: str, text: bytes, among: set[int]) -> set[int]:
        if not among:
            return set()
        first, starts = self.start + self.places[f"{field}.texts"][0], self.integers(f"{field}.texts.at")

        def read(number: int) -> bytes:
            length = starts[number + 1] - starts[number]
            return zlib.decompress(os.pread(self.descriptor, length, first + starts[number])) if length else b""

        try:
            return {number for number in among if text in read(number)}
        except zlib.error as error:
            raise Damaged from error
