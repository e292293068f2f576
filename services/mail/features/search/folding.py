"""The form in which texts and queries are compared: what a reader takes for the same is the same."""

import re
import unicodedata

# The accents of Latin, Greek and Cyrillic, the optional vowels of Hebrew and Arabic, and the variants of a glyph. In other
# scripts a mark makes another letter.
OPTIONAL_MARK = re.compile("[\u0300-\u06ff\u1ab0-\u1aff\u1dc0-\u1dff\ufe00-\ufe2f\U000e0100-\U000e01ef]")
# What people type for characters that Unicode does not decompose.
TYPED = {
    **dict.fromkeys("‘’‚‛ʼʻ′´`‹›", "'"),
    **dict.fromkeys("“”„‟″«»", '"'),
    **dict.fromkeys("‐‒–—―−", "-"),
    **dict(zip("ØŁĐÐĦŦ⁄〜", "OLDDHT/~")),
    **{"Æ": "AE", "Œ": "OE", "Þ": "TH", "\N{ARABIC TATWEEL}": ""},
}
# A few characters stand for whole phrases, which would multiply a text's size.
LETTERS_MAX = 4
SPACES = bytes.maketrans(b"\t\n\v\f\r\x1c\x1d\x1e\x1f", b" " * 9)
# Chinese, Japanese, Thai and Lao, in UTF-8. Their lines are wrapped where there was no space.
UNSPACED = rb"(?:[\xe3-\xe9].|\xe0[\xb8-\xbb])."
WRAP = re.compile(rb" (?:(?=%s)|(?<=%s ))" % (UNSPACED, UNSPACED))
QUOTE_MARKS = re.compile(r"\n[ \t]*+>[> \t]*+")
ADDRESS_PUNCTUATION = bytes.maketrans(b'<>",:;()\\', b" " * 9)


def typed(letter: str) -> str:
    category = unicodedata.category(letter)
    if category == "Cf" or (category == "Mn" and OPTIONAL_MARK.match(letter)):
        return ""
    return " " if letter.isspace() else TYPED.get(letter, letter)


class Folding(dict[int, str]):
    def __missing__(self, code: int) -> str:
        letter = chr(code)
        # Bytes that are not UTF-8, and the controls of Latin-1, are nearly always Windows-1252.
        if 0xDC80 <= code <= 0xDCFF or 0x80 <= code <= 0x9F:
            letter = bytes([code & 0xFF]).decode("cp1252", "replace")
        plain = "".join(map(typed, unicodedata.normalize("NFKD", typed(letter))))
        self[code] = "".join(map(typed, plain.casefold().upper())) if len(plain) <= LETTERS_MAX else letter
        return self[code]


FOLDING = Folding()


def replaced(pattern: re.Pattern[bytes], by: bytes, text: bytes) -> bytes:
    """`pattern.sub` takes about 200 bytes of memory for each match."""
    result, at = bytearray(), 0
    for found in pattern.finditer(text):
        result += text[at : found.start()] + by
        at = found.end()
    return bytes(result) + text[at:]


def single_spaced(text: bytes) -> bytes:
    text = text.translate(SPACES)
    while b"  " in text:
        text = text.replace(b"  ", b" ")
    # A line may also be wrapped after a hyphen.
    text = text.replace(b"- ", b"-")
    return text if text.isascii() else replaced(WRAP, b"", text)


def folded(text: str) -> bytes:
    """In upper case and on one line, without accents and invisible characters."""
    return single_spaced(text.translate(FOLDING).encode())


def unquoted(text: str) -> str:
    """Without the marks that a reply puts before each line."""
    return QUOTE_MARKS.sub("\n", "\n" + text)[1:]


def bare_addresses(text: bytes) -> bytes:
    """Takes folded text. Mail programs show and search addresses with a punctuation of their own."""
    return single_spaced(text.translate(ADDRESS_PUNCTUATION))
