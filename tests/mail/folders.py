"""Checks a mailbox's folders and rules while `dots_in_folders` is turned on, off, and on again.

folders.py SERVER USER PASSWORD before|on|off|again

The caller changes the setting between the steps. The server must offer ManageSieve.
"""

import base64
import imaplib
import re
import smtplib
import socket
import ssl
import sys
import time
from collections.abc import Callable
from contextlib import suppress

SERVER, USER, PASSWORD, STEP = sys.argv[1:]
TLS = ssl._create_unverified_context()
# A folder's name before the setting, with it, and after it is turned off.
OLD = [
    ("B&APw-ro.2026", "B&APw-ro/2026", "B&APw-ro.2026"),
    ("INBOX.Bills", "INBOX/Bills", "INBOX.Bills"),
    ("100%", "100%", "100%"),
    ("Fun ^^", "Fun ^^", "Fun ^5e^5e"),
    ("2^10.~old", "2^10/~old", "2^5e10.^7eold"),
]
NEW = [
    ("Dr. Weber", "Dr^2e Weber"),
    ("Shops/amazon.de", "Shops.amazon^2ede"),
    (".NET etc.", "^2eNET etc^2e"),
    ("Up/..", "Up.^2e^2e"),
]
RULES = """require ["fileinto", "mailbox"];
# fileinto "Büro.2026";
if header :contains "Subject" "Büro.2026" { fileinto :create "%s" /* ; */; }
"""


def until(what: str, is_so: Callable[[], object]) -> None:
    deadline = time.monotonic() + 120
    while True:
        with suppress(OSError, imaplib.IMAP4.error):
            if is_so():
                return
        assert time.monotonic() < deadline, f"never: {what}"
        time.sleep(0.2)


def log_in() -> imaplib.IMAP4:
    imap = imaplib.IMAP4_SSL(SERVER, ssl_context=TLS, timeout=120)
    imap.login(USER, PASSWORD)
    return imap


def has_separator(separator: str) -> bool:
    with log_in() as imap:
        return f'"{separator}"' in str(imap.namespace())


def sieve(command: str) -> str:
    def ask(connection: socket.socket, line: str) -> str:
        if line:
            connection.sendall(f"{line}\r\n".encode())
        answer = b""
        while not re.search(rb"(?m)^OK.*\r\n", answer):
            more = connection.recv(4096)
            answer += more
            if not more or re.search(rb"(?m)^NO", answer):
                raise ConnectionError(answer)
        return answer.decode()

    plain = socket.create_connection((SERVER, 4190), 120)
    ask(plain, "")
    ask(plain, "STARTTLS")
    with TLS.wrap_socket(plain) as secure:
        login = base64.b64encode(f"\0{USER}\0{PASSWORD}".encode()).decode()
        ask(secure, "")
        ask(secure, f'AUTHENTICATE "PLAIN" "{login}"')
        return ask(secure, command)


def create(imap: imaplib.IMAP4, folder: str) -> None:
    """Its first message has the folder's UIDVALIDITY as a keyword."""
    for answer in imap.create(f'"{folder}"'), imap.subscribe(f'"{folder}"'), imap.select(f'"{folder}"'):
        assert answer[0] == "OK", (folder, answer)
    assert imap.append(f'"{folder}"', validity(imap), "", b"Subject: kept\r\n\r\n")[0] == "OK"


def validity(imap: imaplib.IMAP4) -> str:
    return "v" + re.sub(r"\D", "", str(imap.response("UIDVALIDITY")[1]))


def check(imap: imaplib.IMAP4, folders: list[str]) -> None:
    wanted = sorted([*folders, "Archive", "Drafts", "Junk", "Sent", "Trash"])
    for _, lines in imap.list(), imap.lsub():
        rows = [line.decode() for line in lines if isinstance(line, bytes) and b"\\Noselect" not in line]
        names = [row.split('" ', 1)[1].strip('"') for row in rows]
        assert sorted(name for name in names if name != "INBOX") == wanted, lines
    for folder in folders:
        assert imap.select(f'"{folder}"')[0] == "OK", folder
        assert imap.uid("SEARCH", "KEYWORD", validity(imap))[1] == [b"1"], folder


def main() -> None:
    column = {"before": 0, "on": 1, "off": 2, "again": 1}[STEP]
    separator = "./."[column]
    folders = [names[column] for names in OLD] + [names[column - 1] for names in NEW if column]
    rules = RULES % f"Büro{separator}2026"
    until(f"the separator is {separator}", lambda: has_separator(separator))
    if STEP == "before":
        sieve(f'PUTSCRIPT "rules" {{{len(rules.encode())}+}}\r\n{rules}')
        sieve('SETACTIVE "rules"')
    until("the rule names the folder", lambda: rules in sieve('GETSCRIPT "rules"'))
    with log_in() as imap, smtplib.SMTP(SERVER, 25, "out.example.com", timeout=120) as smtp:
        for folder in {"before": folders, "on": folders[len(OLD) :]}.get(STEP, []):
            create(imap, folder)
        message = f"Subject: =?utf-8?q?B=C3=BCro.2026?=\r\n\r\n{STEP}\r\n"
        smtp.sendmail("ann@example.com", f"{USER}+amazon.de@example.org", message)
        until("the rule files it", lambda: imap.select(folders[0]) and imap.search(None, "BODY", STEP)[1][0])
        check(imap, folders)


if __name__ == "__main__":
    main()
