"""Fills new folders and searches them, for search_index.py.

A search must find exactly the messages in which a person reads its text.
"""

import base64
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
HTML = "Content-Type: text/html; charset=utf-8\n\n"
CHARSET = "Content-Type: text/plain; charset="
# A message, and searches that find it alone.
READABLE: list[tuple[str | bytes, list[str]]] = [
    (HTML + "Gr&uuml;&szlig;e, r&#233;serv&#xE9;, Dr.&nbsp;Weber", ["BODY Grüße, réservé", "BODY grusse", "TEXT Dr. Weber"]),
    (HTML + "<b>Or</b>d<!-- > unseen -->e<o:p></o:p><a title='> unseen'>r</a>\n 4711", ["BODY Order 4711"]),
    (HTML + "<style>a<unseen</style><script>unseen</script><td>left<td>right<br>&lt;b&gt; 1 < 2", ["BODY left right <b> 1 < 2"]),
    (HTML + "Ver&shy;si\xadche<wbr>run\u200bg", ["BODY Versicherung"]),
    ("\nthe red\nwine, l’école, a well-\nknown „ﬁsh“", ["BODY red  wine", "BODY l'ecole", 'BODY well-known "fish"']),
    ("\n> > bring your\n> > ladder", ["BODY your ladder", "BODY > bring your\r\n> ladder"]),
    (CHARSET + "utf-8; format=flowed; DelSp=Yes\n\n> Kinder \n> garten  \n> opens", ["BODY Kindergarten opens"]),
    ("\ncre\u0300me brûlée, Strasse", ["BODY crème bru\u0302le\u0301e", "BODY Straße", "BODY STRAẞE"]),
    ("\nŁódź, Søren, cœur, Işık, οδός", ["BODY lodz, soren, coeur, isik, ΟΔΟΣ"]),
    ("\n見積\n書がある", ["BODY 見積書", "BODY が"]),
    ("\nNeben-\nkosten", ["BODY Nebenkosten"]),
    ("\nかき", ["BODY き"]),
    (CHARSET + "iso-8859-1\n\nKäsekuchen", ["BODY käsekuchen"]),
    ((CHARSET + "utf-8\n\nBrötchen").encode("cp1252"), ["BODY Brötchen"]),
    ((CHARSET + "unheard-of\n\nGemüse").encode("cp1252"), ["BODY Gemüse"]),
    ((CHARSET + "iso-8859-1\n\nit’s 5 €").encode("cp1252"), ["BODY it's 5 €", "BODY €"]),
    ((CHARSET + "ks_c_5601-1987\n\n안녕").encode("cp949"), ["BODY 안녕"]),
    ((CHARSET + "iso-2022-jp\n\n会議").encode("iso-2022-jp"), ["BODY 会議"]),
    ((CHARSET + "koi8-r\nSubject: счёт\n\n").encode("koi8-r"), ["SUBJECT счет"]),
    ("Content-Type: text/html\n\n<meta charset=windows-1251>тепло".encode("cp1251"), ["BODY тепло"]),
    ("Subject: =?latin1?q?F=EAte_?=\n =?gbk?q?=C4?= =?gbk?q?=E3?=\n\n", ["SUBJECT fete", "TEXT 你"]),
    ("From: =?utf-8?q?M=C3=BCller=2C_J=C3=B6rg?= <jm@shop.example>\n\n", ['FROM "Muller, Jorg" <jm@shop.example>']),
    ("Content-Type: image/png; name*0*=latin1''K%FCn; name*1=digung.png\n\nunseen", ["TEXT kundigung.png"]),
    ("Content-Type: message/rfc822\n\nSubject: =?latin1?q?p=E9lican?=\n" + HTML + "p<i>uffin", ["BODY pelican", "BODY puffin"]),
    (
        b"Content-Type: message/global\nContent-Transfer-Encoding: base64\n\n" + base64.b64encode(HTML.encode() + b"M&ouml;we"),
        ["BODY Möwe"],
    ),
    ("Content-Type: multipart/mixed; boundary=lost\n\ncormorant", ["BODY cormorant"]),
    ("Content-Type: text/calendar\n\nSUMMARY:Den\n tist\\, Monday", ["BODY dentist, monday"]),
]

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


def numbers(imap: imaplib.IMAP4, key: str, text: str) -> set[int]:
    status, answer = imap.search("UTF-8", key, b"{%d+}\r\n%s" % (len(text.encode()), text.encode()))
    assert status == "OK", (text, answer)
    return set(map(int, answer[0].split()))


def readable_messages() -> list[bytes]:
    return [corpus.crlf(message.encode() if isinstance(message, str) else message) for message, _ in READABLE]


def check_readable(imap: imaplib.IMAP4) -> None:
    """The selected folder begins with `readable_messages`."""
    for number, (_, queries) in enumerate(READABLE, 1):
        for query in queries:
            assert (found := numbers(imap, *query.split(" ", 1))) == {number}, (query, found)
    assert not numbers(imap, "TEXT", "unseen") and not numbers(imap, "BODY", "leftright")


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
            found = numbers(imap, "BODY", piece)
            assert found == wanted, f"{piece}: {len(wanted - found)} missed, {len(found - wanted)} too many"
