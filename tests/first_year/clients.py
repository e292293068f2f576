"""Those who use the home: a server that keeps sending mail, Marie's mail program, and the blog's author."""

import http.client
import imaplib
import re
import smtplib
import threading
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass, field

from patience import say

ACCOUNT, DOMAIN, PASSWORD = "marie", "maison.example", "lavande-et-thym-7"
TIMEOUT_S = 120


@dataclass
class Memory:
    """What the household knows without its machines."""

    # Where clients connect, once there is mail.
    address: str = ""
    words: str = ""
    accepted: list[str] = field(default_factory=list)
    # What was accepted between the last backup and the loss of all machines.
    may_be_lost: list[str] = field(default_factory=list)
    posts: list[str] = field(default_factory=list)

    def owed(self) -> set[str]:
        return set(self.accepted) - set(self.may_be_lost)


def body(letter: str) -> str:
    return f"This is {letter}.\r\n" + "Bonjour, Marie.\r\n" * 40


def send(memory: Memory) -> None:
    letter, sender, recipient = f"letter-{time.time_ns()}", "anna@elsewhere.example", f"{ACCOUNT}@{DOMAIN}"
    head = f"From: {sender}\r\nTo: {recipient}\r\nSubject: {letter}\r\nMessage-ID: <{letter}@elsewhere.example>\r\n\r\n"
    with smtplib.SMTP(memory.address, 25, "elsewhere.example", TIMEOUT_S) as server:
        server.sendmail(sender, recipient, head + body(letter))
        memory.accepted.append(letter)


class Postman(threading.Thread):
    """Keeps sending, whatever happens in the house. More mail would take all of an emulated processor."""

    def __init__(self, memory: Memory) -> None:
        super().__init__(daemon=True)
        self.memory = memory
        # A real sender would not try again after these answers.
        self.bounces: list[str] = []
        self.last_outcome = ""
        self.accepted = 0

    def run(self) -> None:
        while True:
            time.sleep(15)
            if self.memory.address:
                # A connection to a machine without power hangs, and must not hold up the next message.
                threading.Thread(target=self.deliver, daemon=True).start()

    def deliver(self) -> None:
        try:
            send(self.memory)
            self.accepted += 1
            outcome = "accepted"
        except OSError as error:
            outcome = repr(error)
            if is_permanent(error):
                self.bounces.append(outcome)
        if outcome != self.last_outcome:
            say(f"  incoming mail: {outcome}")
        self.last_outcome = outcome


def is_permanent(error: OSError) -> bool:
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


def blog(address: str, post: str = "") -> list[str]:
    """Adds a post, if there is one, and returns all."""
    try:
        with closing(http.client.HTTPConnection(address, 8080, timeout=TIMEOUT_S)) as server:
            server.request("GET", f"/cgi-bin/posts?{post}")
            return server.getresponse().read().decode().split()
    except http.client.HTTPException as error:
        raise ConnectionError(f"HTTP: {error!r}") from error


def write_post(memory: Memory, address: str) -> None:
    """The blog must take a new post, and have all earlier ones."""
    post = f"post-{time.time_ns()}"
    posts = blog(address, post)
    missing = {post, *memory.posts} - set(posts)
    assert not missing, f"the blog lacks {sorted(missing)}, and shows {posts}"
    memory.posts.append(post)
