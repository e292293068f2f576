"""The text of a message as a person reads it. Strangers write it, so each step must take linear time."""

import binascii
import codecs
import ctypes
import html
import mmap
import os
import re
from collections.abc import Collection, Iterator
from itertools import groupby
from urllib.parse import unquote_to_bytes

from folding import bare_addresses, folded, replaced, unquoted

ADDRESS_FIELDS = ("from", "to", "cc", "bcc")
# `hdr` has all headers of all parts.
FIELDS = ("body", "hdr", "subject", *ADDRESS_FIELDS)
Texts = dict[str, bytes]
Message = bytes | mmap.mmap

# Dovecot's limits.
DEPTH_MAX, PARTS_MAX, BOUNDARY_MAX = 100, 10_000, 80
# What follows in a link is mostly a tracking code, and these would be the bulk of the index.
LINK_MAX = 100
# Each attached message that is encoded as a whole is a further copy in memory.
ENCODED_DEPTH_MAX = 3
# After so many invalid bytes, a text is not in the charset that it names.
INVALID_MAX = 1000
# Names that the C library lacks, or under which mail programs send a larger charset.
CHARSETS = {
    **dict.fromkeys([b"gb2312", b"gbk"], b"gb18030"),
    **dict.fromkeys([b"ks_c_5601-1987", b"euc-kr", b"windows-949"], b"cp949"),
    **dict.fromkeys([b"shift_jis", b"shift-jis", b"sjis"], b"cp932"),
    **dict.fromkeys([b"mac-roman", b"macroman"], b"macintosh"),
    b"iso-2022-jp": b"iso-2022-jp-3",
    b"iso-8859-8-i": b"iso-8859-8",
    b"tis-620": b"cp874",
    b"unicode-1-1-utf-7": b"utf-7",
}
# A short text in one of these can be valid UTF-8 by chance.
MULTIBYTE = (b"gb", b"big5", b"euc", b"cp9", b"utf-16", b"utf-32")

HEADER_END = re.compile(rb"^\r?\n", re.M)
DASHES = re.compile(rb"\n--([^\n]{0,100})")
FOLD = re.compile(rb"\n[ \t]")
NAMED = re.compile(rb"\n(subject|from|to|cc|bcc)[ \t]*:(.*)", re.I)
CONTENT_TYPE = re.compile(rb"\ncontent-type[ \t]*:[ \t]*(?:\([^)\n]*\)[ \t]*)?(.*)", re.I)
ENCODING = re.compile(rb"\ncontent-transfer-encoding[ \t]*:[ \t]*(?:\([^)\n]*\)[ \t]*)?\"?([\w-]*)", re.I)
PARAMETER = re.compile(rb';\s*+(?:\([^();]*\)\s*)?(\w++)(?:\*(\d{1,3}))?(\*?)\s*=\s*(?:"([^"]*)"|([^\s;(]*))')
ENCODED_WORD = re.compile(rb"=\?([^?\n]*)\?([bq])\?([^?\n]*)\?=(?:[ \t]+(?==\?))?", re.I)
ENCODED_WORDS = re.compile(rb"(?:%s){1,100}" % ENCODED_WORD.pattern, re.I)
SOFT_BREAK = re.compile(rb"=[ \t]+(?=\r?\n)")
# Python's decoder would take `==` for one sign, and drop the rest of a line after `=` and a lone CR.
STRAY_EQUALS = re.compile(rb"=(?==|\r(?!\n))")
BASE64_RUN = re.compile(rb"[A-Za-z0-9+/]{2,}")
META_CHARSET = re.compile(rb"""<meta\s[^<>]{0,200}charset=["']?([\w-]+)""", re.I)
# What is never closed reaches to the end, as in a browser. An address in angle brackets is no tag.
MARKUP = re.compile(
    r"""<(?: !(?=--) .*? (?:--!?>|\Z)
           | (?P<unseen>style|script) (?=[\s>]) .*? (?:</(?P=unseen)[^>]*+>?|\Z)
           | [!?] [^>]*+ >?
           | /? (?P<tag>[a-z][\w-]*+(?::[\w-]++)?) (?=[\s/>]) (?:[^>=]++|=\s*+(?:"[^"]*+"|'[^']*+'|))*+ >? )""",
    re.I | re.S | re.X | re.A,
)
# These separate words. Any other tag may be inside of one.
BLOCKS = set(
    "address article aside blockquote body br button caption center dd details div dl dt fieldset figcaption figure footer "
    "form h1 h2 h3 h4 h5 h6 header hr legend li main nav ol option p pre section summary table td th title tr ul".split()
)
STYLED_BLOCK = re.compile(r"display:\s*+(?:block|flex|table)")
LINK = re.compile(r"""href=["']?([^"'\s>]{1,%d})""" % LINK_MAX, re.I)
ALT = re.compile(r"""alt=("[^"]*"|'[^']*'|[^\s>]+)""", re.I)
HYPHENATED = re.compile(r"\b(\w++)-\n *+(\w++)")
# Python refuses to convert a number with thousands of digits. Eight are already too many for a character.
LONG_NUMBER = re.compile(r"&#(?=[0-9]{9})0*([0-9]{1,8})[0-9]*")

libc = ctypes.CDLL(None)
libc.iconv_open.restype = ctypes.c_ssize_t


def as_string(text: bytes) -> str:
    """Keeps the bytes that are not UTF-8 for `folded`."""
    return text.decode(errors="surrogateescape")


def in_utf8(text: bytes, charset: bytes) -> bytes:
    """Leaves the text as it is if the charset is unknown or evidently wrong."""
    charset = charset.lower().strip(b"' ").removeprefix(b"x-")
    charset = CHARSETS.get(charset, charset)
    if charset in (b"utf-8", b"utf8", b"us-ascii", b"ascii") or not re.fullmatch(rb"\w[\w.:-]{0,40}", charset):
        return text
    if text.isascii() or text.decode(errors="ignore").encode() != text:
        return by_iconv(text, charset)
    if charset.startswith(MULTIBYTE) and "\ufffd".encode() not in (converted := by_iconv(text, charset)):
        return converted
    return text


def by_iconv(text: bytes, charset: bytes) -> bytes:
    """By the C library, as in Dovecot: Python knows other charsets."""
    opened = libc.iconv_open(b"UTF-8", charset)
    if opened == -1:
        return text
    converter, converted, buffer = ctypes.c_void_p(opened), bytearray(), ctypes.create_string_buffer(8192)
    # Some converters hold a letter back until they see whether an accent follows.
    text += b"\0"
    source, left = ctypes.cast(ctypes.c_char_p(text), ctypes.c_void_p), ctypes.c_size_t(len(text))
    invalid = 0
    while (before := left.value) and invalid < INVALID_MAX:
        target, room = ctypes.c_void_p(ctypes.addressof(buffer)), ctypes.c_size_t(len(buffer))
        libc.iconv(converter, ctypes.byref(source), ctypes.byref(left), ctypes.byref(target), ctypes.byref(room))
        converted += ctypes.string_at(buffer, len(buffer) - room.value)
        if left.value == before:
            invalid += 1
            converted += "\ufffd".encode() if before > 1 else b""
            source.value, left.value = (source.value or 0) + 1, before - 1
    libc.iconv_close(converter)
    return bytes(converted + text[len(text) - left.value :]).removesuffix(b"\0")


def from_base64(text: bytes) -> bytes:
    """Also if it is cut off, or has padding in the middle."""
    decoded = bytearray()
    for run in BASE64_RUN.finditer(text.translate(None, b" \t\r\n")):
        decoded += binascii.a2b_base64((run[0][:-1] if len(run[0]) % 4 == 1 else run[0]) + b"==")
    return bytes(decoded)


def decoded_words(run: re.Match[bytes]) -> bytes:
    """Some programs divide a character between two words."""
    decoded = []
    for charset, words in groupby(ENCODED_WORD.finditer(run[0]), lambda word: word[1].partition(b"*")[0]):
        pieces = (from_base64(word[3]) if word[2] in b"bB" else binascii.a2b_qp(word[3], header=True) for word in words)
        decoded.append(in_utf8(b"".join(pieces), charset))
    return b"".join(decoded)


def header_text(header: bytes) -> bytes:
    """Each field stays on a line of its own, so that no phrase reaches into the next."""
    decoded = ENCODED_WORDS.sub(decoded_words, header)
    return folded(as_string(decoded.replace(b"\n", b"\0"))).replace(b"\0", b"\n")


def parameter(header: bytes, wanted: bytes) -> bytes:
    pieces: dict[int, bytes] = {}
    charset = b""
    for found in PARAMETER.finditer(header):
        name, number, is_encoded, quoted, bare = found.groups(b"")
        if name.lower() == wanted:
            value = quoted.replace(b"\\", b"") or bare
            if is_encoded and value.count(b"'") >= 2:
                charset, _, value = value.split(b"'", 2)
            pieces.setdefault(int(number or 0), unquote_to_bytes(value) if is_encoded else value)
    return in_utf8(b"".join(pieces[number] for number in sorted(pieces)), charset)


def file_name(header: bytes) -> bytes:
    return (parameter(header, b"filename") or parameter(header, b"name")) if b"name" in header.lower() else b""


def in_place_of(markup: re.Match[str]) -> str:
    return "\n" if markup["tag"] and (markup["tag"].lower() in BLOCKS or STYLED_BLOCK.search(markup[0])) else ""


def html_text(source: str) -> str:
    """What is shown, then the descriptions of images and the targets of links."""
    shown = "\n".join([MARKUP.sub(in_place_of, source), *dict.fromkeys(ALT.findall(source))])
    links = "\n".join(dict.fromkeys(LINK.findall(source))).replace("&amp;", "&")
    return html.unescape(LONG_NUMBER.sub(r"&#\1", shown)) + "\n" + links


def decoded_body(body: bytes, encoding: bytes) -> bytes:
    if encoding == b"quoted-printable":
        return binascii.a2b_qp(replaced(STRAY_EQUALS, b"=3D", replaced(SOFT_BREAK, b"=", body)))
    return from_base64(body) if encoding == b"base64" else body


def body_text(body: bytes, kind: bytes, content_type: bytes) -> bytes:
    charset = parameter(content_type, b"charset")
    if body.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)) and not charset.lower().startswith(b"utf-32"):
        charset = b"utf-16"
    elif not charset and kind.startswith(b"text/html") and (meta := META_CHARSET.search(body)):
        # In UTF-16 the tag would not have been found.
        charset = b"" if meta[1].lower().startswith((b"utf", b"unicode")) else meta[1]
    text = as_string(in_utf8(body, charset)).replace("\r\n", "\n")
    if kind.startswith(b"text/html"):
        text = html_text(text)
    elif kind.startswith((b"text/calendar", b"text/vcard", b"text/x-vcard")):
        text = text.replace("\n ", "").replace("\n\t", "").replace("\\n", "\n").replace("\\", "")
    text = unquoted(text)
    if parameter(content_type, b"delsp").lower() == b"yes":
        text = text.replace("\n ", "\n").replace(" \n", "")
    if "-\n" in text:
        # The hyphen may or may not belong to the word.
        text = "\n".join([text, *dict.fromkeys(word[1] + word[2] for word in HYPHENATED.finditer(text))])
    return folded(text.replace("\N{SOFT HYPHEN}\n", "").strip())


def next_boundary(message: Message, start: int, end: int, boundaries: list[bytes]) -> tuple[int, int, bool] | None:
    """Where its line begins, its depth, and whether it is the closing one. It need only begin the line."""
    beginnings = tuple(boundaries)
    for line in DASHES.finditer(message, max(start - 1, 0), end) if boundaries else ():
        if line[1].startswith(beginnings):
            length, depth = max((len(one), depth) for depth, one in enumerate(boundaries) if line[1].startswith(one))
            return line.start() + 1, depth, line[1].startswith(b"--", length)
    return None


def parts(message: Message, depth: int = 0) -> Iterator[tuple[bytes, bytes]]:
    """Each part's unfolded header, and then its text. Python's parser would hold every attachment in memory several times."""
    boundaries: list[bytes] = []
    default_types: list[bytes] = []
    at, after_blank, default_type, is_attached = 0, 0, b"text/plain", depth > 0
    for number in range(1, PARTS_MAX + 1):
        if after_blank <= at:
            after_blank = blank.end() if (blank := HEADER_END.search(message, at)) else len(message)
        start = early[0] if (early := next_boundary(message, at, after_blank, boundaries)) else after_blank
        header = replaced(FOLD, b" ", b"\n" + message[at:start].replace(b"\r\n", b"\n"))
        content_type = found[1] if (found := CONTENT_TYPE.search(header)) else default_type
        kind = content_type.lower().replace(b" ", b"")
        encoding = found[1].lower() if (found := ENCODING.search(header)) else b""
        if not header.isascii() and not (charset := parameter(content_type, b"charset")).lower().startswith(b"utf"):
            header = in_utf8(header, charset)
        # The sender and subject of an attached message are shown in the body.
        yield header, header_text(b"\n".join(value for _, value in NAMED.findall(header))) if is_attached else b""
        is_message = kind.startswith((b"message/rfc822", b"message/global"))
        is_attached = is_message and encoding not in (b"base64", b"quoted-printable")
        if is_attached and number < PARTS_MAX:
            at, default_type = start, b"text/plain"
            continue
        if kind.startswith(b"multipart/") and len(boundaries) < DEPTH_MAX:
            boundaries.append(parameter(content_type, b"boundary")[:BOUNDARY_MAX])
            default_types.append(b"message/rfc822" if kind.startswith(b"multipart/digest") else b"text/plain")
        boundary = next_boundary(message, start, len(message), boundaries) if number < PARTS_MAX else None
        end = boundary[0] if boundary else len(message)
        # Mail programs show a part as text if its type is malformed, or if it lacks the parts that it announces.
        is_malformed = b"/" not in kind or (kind.startswith(b"multipart/") and not boundary)
        if (is_message or file_name(header).lower().endswith(b".eml")) and depth < ENCODED_DEPTH_MAX:
            yield from parts(decoded_body(message[start:end], encoding), depth + 1)
        elif is_malformed or kind.startswith((b"text/", b"message/")):
            yield b"", body_text(decoded_body(message[start:end], encoding), kind, content_type)
        while boundary and boundary[2]:
            del boundaries[boundary[1] :]
            boundary = next_boundary(message, boundary[0] + 1, len(message), boundaries)
        if not boundary:
            return
        del boundaries[boundary[1] + 1 :], default_types[boundary[1] + 1 :]
        at, default_type = message.find(b"\n", boundary[0]) + 1 or len(message), default_types[-1]


def texts_of(message: Message, wanted: Collection[str] = FIELDS) -> Texts:
    found: dict[str, list[bytes]] = {field: [] for field in FIELDS}
    for number, (header, body) in enumerate(parts(message)):
        for name, value in NAMED.findall(header) if number == 0 else ():
            field, text = name.lower().decode(), header_text(value.strip())
            found[field].append(bare_addresses(b" %s " % text) if field in ADDRESS_FIELDS else text)
        if "hdr" not in wanted and "body" not in wanted:
            break
        if header and "hdr" in wanted:
            found["hdr"].append(header_text(header + file_name(header)))
        if body:
            found["body"].append(body)
    return {field: b"\n".join(found[field]) for field in wanted}


def read_texts(path: bytes, wanted: Collection[str] = FIELDS) -> Texts:
    with open(path, "rb", buffering=0) as file:
        is_empty = os.fstat(file.fileno()).st_size == 0
        return texts_of(b"" if is_empty else mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ), wanted)
