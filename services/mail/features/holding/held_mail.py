"""What `hand-over` and `unseal` share: their folders, and their use of smtplib. They run as the user `held`."""

import io
import re
import smtplib
import socket
from collections.abc import Iterable
from pathlib import Path

CURRENT = Path("/run/thermidor/current")
DATA = Path("/srv/mail/holding")
CONNECT_TIMEOUT_S = 15
ANSWER_TIMEOUT_S = 600
ANSWER_LINES_MAX = 100


def setting(name: str) -> str:
    return dict(line.partition("=")[::2] for line in (CURRENT / "settings").read_text().splitlines())[name]


def printable(text: object) -> str:
    return re.sub("[^ -~]", "?", str(text))


class Refused(smtplib.SMTPException):
    """The server has not given the expected answer."""

    def __init__(self, code: int, text: str) -> None:
        super().__init__(f"{code} {text}")
        self.is_final = code // 100 == 5


class Answers(io.BufferedReader):
    """smtplib would collect the lines of an endless answer until the memory is full."""

    lines_left = ANSWER_LINES_MAX

    def readline(self, size: int | None = -1, /) -> bytes:
        self.lines_left -= 1
        if self.lines_left < 0:
            raise OSError("the answer is too long")
        return super().readline(size)


class Client(smtplib.SMTP):
    """Passes addresses and messages on as they are. Every failure is an OSError.

    Don't use `sendmail`, `mail` or `rcpt`, which rewrite addresses, or `data`, which makes several copies of a message
    in memory.
    """

    def __init__(self, connection: socket.socket) -> None:
        # Without a name smtplib would ask a name server for one.
        super().__init__(local_hostname="localhost")
        connection.settimeout(ANSWER_TIMEOUT_S)
        self.sock = connection
        self.file = self.answers = Answers(connection.makefile("rb", buffering=0))
        self.command_encoding = "latin-1"

    def __exit__(self, *_: object) -> None:
        # smtplib would wait for an answer to QUIT, also in the middle of a message.
        self.close()

    def expect(self, first_digit: int = 2) -> str:
        self.answers.lines_left = ANSWER_LINES_MAX
        code, lines = self.getreply()
        text = printable(lines.rpartition(b"\n")[2].decode("latin-1"))
        if code // 100 != first_digit:
            raise Refused(code, text)
        return text

    def say(self, command: str, first_digit: int = 2) -> None:
        # smtplib refuses a CR, which Postfix would read as a space.
        self.putcmd(command.replace("\r", " "))
        self.expect(first_digit)

    def stream(self, chunks: Iterable[bytes]) -> None:
        """Sends a message whose lines end in LF. If `chunks` fails it is not ended, so the server drops it."""
        self.say("DATA", 3)
        is_line_start = True
        for chunk in filter(None, chunks):
            dot = b"." if is_line_start and chunk.startswith(b".") else b""
            self.send(dot + chunk.replace(b"\n.", b"\n..").replace(b"\n", b"\r\n"))
            is_line_start = chunk.endswith(b"\n")
        if not is_line_start:
            self.send(b"\r\n")
        self.say(".")
