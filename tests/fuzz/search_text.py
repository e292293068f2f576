"""Fuzzes the text that the search index takes from a message. It needs atheris, and takes libFuzzer's arguments.

An input's first byte chooses a beginning for the message. The next two choose a piece, which is also tried in many
repetitions: quadratic time and runaway memory don't show in a few kilobytes. Findings go into `HOSTILE` in
tests/mail/search_index.py.
"""

import random
import sys
import time
from pathlib import Path

import atheris

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "services/mail/features/search"))
with atheris.instrument_imports(include=["folding", "message_text", "html"]):
    from message_text import texts_of

CHARSETS = b"latin1 utf-7 utf-16 utf-32 iso-2022-jp gb2312 shift_jis euc-kr big5-hkscs windows-1258 tscii".split()
BEGINNINGS = [
    *[b"", b"Subject: ", b"From: =?gbk?q?", b"Content-Type: text/plain;", b"Content-Type: text/html\n\n"] * 4,
    b"Content-Type: text/plain; format=flowed; delsp=yes\n\n",
    b"Content-Type: multipart/mixed; boundary=a\n\n--a\n",
    b"Content-Type: multipart/digest; boundary=a\n\n--a\n",
    b"Content-Type: message/rfc822\nContent-Transfer-Encoding: quoted-printable\n\n",
    b"Content-Transfer-Encoding: base64\n\n",
    *(b"Content-Type: text/html; charset=%s\n\n" % charset for charset in CHARSETS),
]
# Coverage does not reach into regular expressions, so the fuzzer would not find their words.
WORDS = [
    *BEGINNINGS,
    *CHARSETS,
    *b"<!-- --> <style> </style <p> <a <meta =' =\" alt= href= display: &# &#x &amp 0 =?utf-8?b? =? ?q? ?= > (".split(),
    *b";charset= ;boundary= ;name=a.eml ;filename*0*=latin1'' %e9 text/calendar \x1b$B \xff\xfe".split(),
    *(word.encode() for word in [" ", "\n", "\r\n", "-\n", "\n--a\n", "\n--a--\n", "\u0301", "\xad", "\ufdfa", "暖 "]),
]
REPEATED_BYTES, GROWTH_MAX = 8000, 40


def mutate(data: bytes, size_max: int, seed: int) -> bytes:
    chance = random.Random(seed)
    if chance.random() < 0.7:
        return atheris.Mutate(data, size_max)
    at = chance.randint(0, len(data))
    return (data[:at] + chance.choice(WORDS) + data[at:])[:size_max]


def seconds_to_read(message: bytes) -> float:
    began = time.process_time()
    for text in texts_of(message).values():
        text.decode()
        assert len(text) <= GROWTH_MAX * (len(message) + 1), "the text is far larger than the message"
    return time.process_time() - began


def read(data: bytes) -> None:
    if len(data) < 4:
        return
    beginning, rest = BEGINNINGS[data[0] % len(BEGINNINGS)], data[3:]
    seconds_to_read(beginning + rest)
    if sum(data) % 8:
        return
    at = data[1] * len(rest) // 256
    piece = rest[at : at + 1 + data[2] % 64]

    def repeated(size: int) -> float:
        return seconds_to_read(beginning + rest[:at] + piece * (size // len(piece)) + rest[at:])

    if (short := repeated(REPEATED_BYTES)) > 0.02:
        assert any(repeated(8 * REPEATED_BYTES) < 32 * short for _ in range(3)), "the time grows faster than the message"


if __name__ == "__main__":
    atheris.Setup(sys.argv, read, custom_mutator=mutate)
    atheris.Fuzz()
