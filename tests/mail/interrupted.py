"""Messages keep their UIDs and keywords after Dovecot was interrupted while it stored one.

interrupted.py HOST MAILDIR STEP      before, then damage while the server is down, then after
"""

import imaplib
import os
import re
import ssl
import struct
import sys
from pathlib import Path

HOST, MAILDIR, STEP = sys.argv[1], Path(sys.argv[2]), sys.argv[3]
FOLDERS = ["Killed", "ZerosInList", "ZerosInLog", "HalfZeros", "HalfLong"]
# A file's name has room for 26.
KEYWORDS = {f"label{number}" for number in range(30)}
APPEND_RECORD, HEADER_RECORD, BOUNDARY_RECORD = 0x2, 0x100, 0x80000


def login():
    imap = imaplib.IMAP4_SSL(HOST, ssl_context=ssl._create_unverified_context(), timeout=120)
    imap.login("marie", "sesame")
    return imap


def append(folder, subject):
    """In a new session, as a delivery is: it has not read the folder's list of UIDs."""
    with login() as imap:
        status, (text,) = imap.append(folder, None, None, f"Subject: {subject}\r\n\r\nHello\r\n".encode())
    assert status == "OK", text
    return re.search(rb"APPENDUID \d+ (\d+)", text)[1]


def before_last_append(log):
    """Where the last transaction that adds a message begins in `dovecot.index.log`, and the list's time as noted by then."""
    (offset,) = struct.unpack_from("<H", log, 2)
    noted_ns = None
    while offset < len(log):
        kind = struct.unpack_from("<I", log, offset + 4)[0] & 0xFFFFFFF
        length = 4 * sum((byte & 127) << shift for byte, shift in zip(log[offset:], (21, 14, 7, 0)))
        if kind == BOUNDARY_RECORD:
            transaction = offset
        elif kind == HEADER_RECORD and length == 48:
            seconds, nanoseconds = struct.unpack_from("<II", log, offset + 36)
            noted_ns = seconds * 10**9 + nanoseconds
        elif kind == APPEND_RECORD:
            found = transaction, noted_ns
        offset += length
    return found


def before():
    for folder in FOLDERS:
        with login() as imap:
            assert imap.create(folder)[0] == "OK"
            assert append(folder, "first") == b"1"
            assert imap.select(folder)[0] == "OK"
            assert imap.uid("store", "1", "+FLAGS", f"({' '.join(KEYWORDS)})")[0] == "OK"
        assert append(folder, "second") == b"2"


def damage():
    def add(name, tail):
        with open(MAILDIR / name, "ab") as file:
            file.write(tail)

    log = MAILDIR / ".Killed/dovecot.index.log"
    length, noted_ns = before_last_append(log.read_bytes())
    transaction = log.read_bytes()[length:]
    os.truncate(log, length)
    os.utime(MAILDIR / ".Killed/dovecot-uidlist", ns=(noted_ns, noted_ns))
    add(".ZerosInList/dovecot-uidlist", bytes(50))
    add(".ZerosInLog/dovecot.index.log", bytes(104))
    add(".HalfZeros/dovecot.index.log", transaction[:28] + bytes(len(transaction) - 28))
    # A long transaction of which only the first block has reached the disk.
    room = -(MAILDIR / ".HalfLong/dovecot.index.log").stat().st_size % 4096 or 4096
    add(".HalfLong/dovecot.index.log", (transaction[:8] + struct.pack("<I", 8192) + transaction[12:28] * 256)[:room])


def after():
    wrong = []
    for folder in FOLDERS:
        acknowledged = {"first": b"1", "third": append(folder, "third"), "keywords": KEYWORDS}
        with login() as imap:
            assert imap.select(folder) == ("OK", [b"3"])
            found = {subject: imap.uid("search", "subject", subject)[1][0] for subject in ("first", "third")}
            found["keywords"] = set(re.findall(r"label\d+", imap.uid("fetch", "1", "FLAGS")[1][0].decode()))
        wrong += [(folder, what, found[what]) for what in found if found[what] != acknowledged[what]]
    assert not wrong, wrong


{"before": before, "damage": damage, "after": after}[STEP]()
