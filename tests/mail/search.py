"""Fills two new folders and searches them, for search_index.py.

A search must find exactly the messages that contain its text, in upper or lower case.
"""

import imaplib
from collections.abc import Callable

import corpus

LONG_WORD = "Donaudampfschifffahrtselektrizitätenhauptbetriebswerkbauunterbeamtengesellschaft"
# Its last words begin more than 200 bytes after the last space or punctuation mark.
LONG_CLAUSE = (
    "先日お電話でご相談させていただきました来年度の暖房設備の定期点検と交換部品の手配につきまして"
    "担当の者が来週の月曜日までにご自宅へお届けする予定の見積書をご確認ください。"
)
# A part's type, its text, and what is searched for.
CASES = [
    ("text/plain", "Ihre Stromrechnung ist da.", ["Rechnung", "RECHNUNG", "romrech", "rechnung ist"]),
    ("text/plain", LONG_WORD, [LONG_WORD, "gesellschaft"]),
    ("text/plain", LONG_CLAUSE, ["暖房", "見積書"]),
    ("text/plain", "The red wine is in the white box.", ["red wine", "white wine"]),
    ("text/plain", "The white wine is in the red box.", ["x"]),
    ("text/plain", "Due on 03.04.2026: $12.50, 5% off", ["03.04.2026", "12.50", "$", "%"]),
    ("text/plain", "Due on 04.03.2026: 50.12 € for the C++ book :-)", ["€", "C++", ":-)"]),
    ("text/plain", "Write to ann.lee@shop.example about l'été.", ["ann.lee@shop.example", "lee@shop", "l'été"]),
    ("text/plain", "See /home/marie/Documents/Insurance/Household/Contracts/2026 for it.", ["Insurance"]),
    ("text/html", '<a href="https://parcels.example/JD0146">Track it</a>', ["Track", "parcels.example", "JD0146"]),
    ("text/html", '<img src="cid:1" alt="Voucher">', ["Voucher"]),
]
ENCODINGS = ["8bit", "quoted-printable", "base64"]

# A message, and the text in it.
Stored = tuple[bytes, str]


def stored(kind: str, text: str, charset: str, encoding: str) -> Stored:
    writer = corpus.Writer(0, 0)
    writer.charset = charset
    fields, body = writer.part(kind, text + "\n", encoding)
    return corpus.crlf(corpus.joined(["MIME-Version: 1.0", *fields], body)), text


def languages() -> tuple[list[Stored], list[str]]:
    """Each sentence of the corpus in all of its charsets and encodings, and pieces of the sentences."""
    messages: list[Stored] = []
    pieces: set[str] = set()
    for charsets, sentences in corpus.LANGUAGES:
        for text in sentences.split("|"):
            messages += [stored("text/plain", text, charset, encoding) for charset in charsets for encoding in ENCODINGS]
            word = max(text[:-1].split(), key=len)
            pieces |= {text, text[2:-2].strip(), word, word[1:], word.upper()}
    return messages, sorted(pieces)


def fill(imap: imaplib.IMAP4, folder: str, messages: list[bytes]) -> None:
    assert imap.create(folder)[0] == "OK"
    # One MULTIAPPEND, to spare a transaction for each message.
    literals = [b"{%d+}\r\n%s" % (len(message), message) for message in messages]
    assert imap.xatom("APPEND", folder, b" ".join(literals))[0] == "OK"
    assert imap.select(folder)[0] == "OK"


def check(imap: imaplib.IMAP4, make_index: Callable[[], None]) -> None:
    # Twice, because a very small folder gets no index.
    cases = [stored(kind, text, "utf-8", "8bit") for kind, text, _ in CASES] * 2
    searched = [piece for _, _, pieces in CASES for piece in pieces]
    for folder, messages, pieces in ("Cases", cases, searched), ("Languages", *languages()):
        fill(imap, folder, [message for message, _ in messages])
        make_index()
        for piece in pieces:
            wanted = {number for number, (_, text) in enumerate(messages, 1) if piece.upper() in text.upper()}
            assert wanted, piece
            status, answer = imap.search("UTF-8", "BODY", b"{%d+}\r\n%s" % (len(piece.encode()), piece.encode()))
            assert status == "OK", (piece, answer)
            found = set(map(int, answer[0].split()))
            assert found == wanted, f"{piece}: {len(wanted - found)} missed, {len(found - wanted)} too many"
