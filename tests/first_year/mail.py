"""Those who use the home's mail: a server that sends to it, and Marie's mail program."""

import imaplib
import re
import smtplib
import time
from collections.abc import Iterator
from contextlib import contextmanager

from memory import Memory
from patience import TIMEOUT_S

ACCOUNT, DOMAIN, PASSWORD = "marie", "maison.example", "lavande-et-thym-7"


def body(letter: str) -> str:
    return f"This is {letter}.\r\n" + "Bonjour, Marie.\r\n" * 40


def send(memory: Memory) -> None:
    letter, sender, recipient = f"letter-{time.time_ns()}", "anna@elsewhere.example", f"{ACCOUNT}@{DOMAIN}"
    head = f"From: {sender}\r\nTo: {recipient}\r\nSubject: {letter}\r\nMessage-ID: <{letter}@elsewhere.example>\r\n\r\n"
    with smtplib.SMTP(memory.address, 25, "elsewhere.example", TIMEOUT_S) as server:
        server.sendmail(sender, recipient, head + body(letter))
        memory.letters.confirmed.append(letter)


def is_permanent(error: OSError) -> bool:
    """Whether a real sender would give up after this answer."""
    if isinstance(error, smtplib.SMTPRecipientsRefused):
        return any(code >= 500 for code, _ in error.recipients.values())
    return isinstance(error, smtplib.SMTPResponseException) and error.smtp_code >= 500


@contextmanager
def inbox(address: str) -> Iterator[imaplib.IMAP4]:
    try:
        with imaplib.IMAP4_SSL(address, timeout=TIMEOUT_S) as server:
            server.login(f"{ACCOUNT}@{DOMAIN}", PASSWORD)
            server.select()
            yield server
    except imaplib.IMAP4.error as error:
        raise ConnectionError(f"IMAP: {error}") from error


def letters(address: str) -> list[str]:
    """The messages in Marie's inbox whose text is whole."""
    with inbox(address) as server:
        _, parts = server.uid("FETCH", "1:*", "(BODY.PEEK[TEXT])")
    texts = [part[1].decode() for part in parts if isinstance(part, tuple)]
    return [letter for text in texts for letter in re.findall(r"letter-\d+", text) if text == body(letter)]


def delete(address: str, letter: str) -> None:
    with inbox(address) as server:
        for uid in server.uid("SEARCH", "SUBJECT", letter)[1][0].split():
            server.uid("STORE", uid, "+FLAGS", r"(\Deleted)")
        server.expunge()
