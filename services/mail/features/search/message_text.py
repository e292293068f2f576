"""The text of a message as Dovecot's own search sees it, without most of HTML's markup."""

import binascii
import ctypes
import mmap
import os
import re
import unicodedata
from collections.abc import Iterator
from urllib.parse import unquote_to_bytes

ADDRESS_FIELDS = ("from", "to", "cc", "bcc")
# `hdr` has all headers of all parts.
FIELDS = ("body", "hdr", "subject", *ADDRESS_FIELDS)
Texts = dict[str, bytes]

# Dovecot's limits.
DEPTH_MAX, PARTS_MAX, BOUNDARY_MAX = 100, 10_000, 80
# What follows in a link is mostly a tracking code, and these would be the bulk of the index.
LINK_MAX = 100

HEADER_END = re.compile(rb"^\r?\n", re.M)
DASHES = re.compile(rb"\n--([^\n]{0,100})")
FOLD = re.compile(rb"\n[ \t]")
NAMED = re.compile(rb"\n(subject|from|to|cc|bcc)[ \t]*:(.*)", re.I)
CONTENT_TYPE = re.compile(rb"\ncontent-type[ \t]*:[ \t]*(?:\([^)\n]*\)[ \t]*)?(.*)", re.I)
ENCODING = re.compile(rb"\ncontent-transfer-encoding[ \t]*:[ \t]*(?:\([^)\n]*\)[ \t]*)?([\w-]*)", re.I)
PARAMETER = re.compile(rb';\s*+(?:\([^();]*\)\s*)?(\w++)(?:\*(\d{1,3}))?(\*?)\s*=\s*(?:"([^"]*)"|([^\s;(]*))')
ENCODED_WORD = re.compile(rb"=\?([^?\n]*)\?([bq])\?([^?\n]*)\?=(?:[ \t]+(?==\?))?", re.I)
SOFT_BREAK = re.compile(rb"=[ \t]+(?=\r?\n)")
# Python's decoder would take `==` for one sign, and drop the rest of a line after `=` and a lone CR.
STRAY_EQUALS = re.compile(rb"=(?==|\r(?!\n))")
BASE64_RUN = re.compile(rb"[A-Za-z0-9+/]{2,}")
# These three get upper case. An address in angle brackets is no tag.
MARKUP = re.compile(rb"<STYLE\b[^<]*+(?=</STYLE)|</?[A-Z][A-Z0-9]*+(?:\s[^<>]*+|/)?>")
LINK = re.compile(rb"""HREF=["']?([^"'\s>]{1,%d})""" % LINK_MAX)
ALT = re.compile(rb"""ALT=("[^"]*"|'[^']*'|[^\s>]+)""")

libc = ctypes.CDLL(None)
libc.iconv_open.restype = ctypes.c_ssize_t


class Folding(dict[int, str]):
    """Each character in title case, then decomposed by one step."""

    def __missing__(self, code: int) -> str:
        title = chr(code).title()
        letter = title if len(title) == 1 else chr(code)
        pieces = [chr(int(piece, 16)) for piece in unicodedata.decomposition(letter).split() if piece[0] != "<"]
        # Hangul's syllables have no entries.
        self[code] = "".join(pieces) or unicodedata.normalize("NFD", letter)
        return self[code]


FOLDING = Folding()


def folded(text: bytes) -> bytes:
    return text.upper() if text.isascii() else text.decode(errors="replace").translate(FOLDING).encode()


def in_utf8(text: bytes, charset: bytes) -> bytes:
    """By the C library, as in Dovecot: Python knows other charsets. An unknown one counts as UTF-8."""
    if charset.lower() in (b"", b"utf-8", b"utf8", b"us-ascii", b"ascii"):
        return text
    opened = libc.iconv_open(b"UTF-8", charset)
    if opened == -1:
        return text
    converter, converted, buffer = ctypes.c_void_p(opened), bytearray(), ctypes.create_string_buffer(8192)
    # Some converters hold a letter back until they see whether an accent follows.
    text += b"\0"
    source, left = ctypes.cast(ctypes.c_char_p(text), ctypes.c_void_p), ctypes.c_size_t(len(text))
    while before := left.value:
        target, room = ctypes.c_void_p(ctypes.addressof(buffer)), ctypes.c_size_t(len(buffer))
        libc.iconv(converter, ctypes.byref(source), ctypes.byref(left), ctypes.byref(target), ctypes.byref(room))
        converted += ctypes.string_at(buffer, len(buffer) - room.value)
        if left.value == before:
            converted += "\ufffd".encode() if before > 1 else b""
            source.value, left.value = (source.value or 0) + 1, before - 1
    libc.iconv_close(converter)
    return bytes(converted).removesuffix(b"\0")


def from_base64(text: bytes) -> bytes:
    """Also if it is cut off, or has padding in the middle."""
    decoded = bytearray()
    for run in BASE64_RUN.finditer(text.translate(None, b" \t\r\n")):
        decoded += binascii.a2b_base64((run[0][:-1] if len(run[0]) % 4 == 1 else run[0]) + b"==")
    return bytes(decoded)


def decoded_word(word: re.Match[bytes]) -> bytes:
    text = from_base64(word[3]) if word[2] in b"bB" else binascii.a2b_qp(word[3], header=True)
    return in_utf8(text, word[1].partition(b"*")[0])


def header_text(header: bytes) -> bytes:
    return folded(ENCODED_WORD.sub(decoded_word, header))


def parameter(content_type: bytes, wanted: bytes) -> bytes:
    pieces: dict[int, bytes] = {}
    for name, number, is_encoded, quoted, bare in PARAMETER.findall(content_type):
        if name.lower() == wanted:
            value = quoted.replace(b"\\", b"") or bare
            pieces.setdefault(int(number or 0), unquote_to_bytes(value.split(b"'", 2)[-1]) if is_encoded else value)
    return b"".join(pieces[number] for number in sorted(pieces))


def body_text(header: bytes, content_type: bytes, body: bytes) -> bytes:
    encoding = found[1].lower() if (found := ENCODING.search(header)) else b""
    if encoding == b"base64":
        body = from_base64(body)
    elif encoding == b"quoted-printable":
        body = binascii.a2b_qp(STRAY_EQUALS.sub(b"=3D", SOFT_BREAK.sub(b"=", body)))
    text = folded(in_utf8(body, parameter(content_type, b"charset")))
    if content_type.lower().startswith(b"text/html"):
        return b"\n".join([MARKUP.sub(b"\n", text), *dict.fromkeys(LINK.findall(text) + ALT.findall(text))])
    return text


def next_boundary(message: mmap.mmap, start: int, end: int, boundaries: list[bytes]) -> tuple[int, int, bool] | None:
    """Where its line begins, its depth, and whether it is the closing one. It need only begin the line."""
    beginnings = tuple(boundaries)
    for line in DASHES.finditer(message, max(start - 1, 0), end) if boundaries else ():
        if line[1].startswith(beginnings):
            length, depth = max((len(one), depth) for depth, one in enumerate(boundaries) if line[1].startswith(one))
            return line.start() + 1, depth, line[1].startswith(b"--", length)
    return None


def parts(message: mmap.mmap) -> Iterator[tuple[bytes, bytes]]:
    """Each part's unfolded header and its text. Python's parser would hold every attachment in memory several times."""
    boundaries: list[bytes] = []
    default_types: list[bytes] = []
    at, after_blank, default_type = 0, 0, b"text/plain"
    for number in range(1, PARTS_MAX + 1):
        if after_blank <= at:
            after_blank = blank.end() if (blank := HEADER_END.search(message, at)) else len(message)
        start = early[0] if (early := next_boundary(message, at, after_blank, boundaries)) else after_blank
        header = FOLD.sub(b" ", b"\n" + message[at:start].replace(b"\r\n", b"\n"))
        content_type = found[1] if (found := CONTENT_TYPE.search(header)) else default_type
        kind = content_type.lower().replace(b" ", b"")
        if kind.startswith(b"message/rfc822") and number < PARTS_MAX:
            yield header, b""
            at, default_type = start, b"text/plain"
            continue
        if kind.startswith(b"multipart/") and len(boundaries) < DEPTH_MAX:
            boundaries.append(parameter(content_type, b"boundary")[:BOUNDARY_MAX])
            default_types.append(b"message/rfc822" if kind.startswith(b"multipart/digest") else b"text/plain")
        boundary = next_boundary(message, start, len(message), boundaries) if number < PARTS_MAX else None
        end = boundary[0] if boundary else len(message)
        is_text = kind.startswith((b"text/", b"message/"))
        yield header, body_text(header, content_type, message[start:end]) if is_text else b""
        while boundary and boundary[2]:
            del boundaries[boundary[1] :]
            boundary = next_boundary(message, boundary[0] + 1, len(message), boundaries)
        if not boundary:
            return
        del boundaries[boundary[1] + 1 :], default_types[boundary[1] + 1 :]
        at, default_type = message.find(b"\n", boundary[0]) + 1 or len(message), default_types[-1]


def read_texts(path: bytes) -> Texts:
    found: dict[str, list[bytes]] = {field: [] for field in FIELDS}
    with open(path, "rb", buffering=0) as file:
        if os.fstat(file.fileno()).st_size:
            for number, (header, body) in enumerate(parts(mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ))):
                for name, value in NAMED.findall(header) if number == 0 else ():
                    found[name.lower().decode()].append(header_text(b" ".join(value.split())))
                found["hdr"].append(header_text(header))
                found["body"].append(body)
    return {field: b"\n".join(texts) for field, texts in found.items()}
