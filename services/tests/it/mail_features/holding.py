"""Runs `hand-over` and `unseal` in the mail container, against a server that fails at each step in turn."""

import base64
import io
import os
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
import tracemalloc
from collections.abc import Iterator
from contextlib import contextmanager, redirect_stdout, suppress
from importlib import import_module
from pathlib import Path
from types import ModuleType
from unittest.mock import patch

PROGRAMS = Path("/usr/share/thermidor/features/holding")
DATA = Path(tempfile.mkdtemp())
PIECES = DATA / "from/maison/pieces/1-1"
LATER, NEVER, BREAK, NONSENSE = b"451 later\r\n", b"550 never\r\n", b"", b"\xff\r\n"
TOO_WIDE, TOO_LONG = b"250 " + b"x" * 9000 + b"\r\n", b"250-more\r\n" * 200 + b"250 localhost ok\r\n"
FAULTS = [LATER, BREAK, NONSENSE, TOO_WIDE, TOO_LONG]

sys.path.insert(0, str(PROGRAMS))
held_mail = import_module("held_mail")
held_mail.DATA = DATA


def load(name: str) -> ModuleType:
    program = ModuleType(name)
    exec(compile((PROGRAMS / name).read_text(), name, "exec"), vars(program))
    return program


hand_over, unseal = load("hand-over"), load("unseal")


class Server:
    """Gives the answers with the numbers in `faults` instead of its own. It counts across connections."""

    def __init__(self, faults: dict[int, bytes]) -> None:
        self.answers = (faults.get(number) for number in range(1000))
        self.commands: list[bytes] = []
        self.taken: list[bytes] = []
        self.threads: list[threading.Thread] = []

    def connect(self, address: tuple[str, int], _timeout: int) -> socket.socket:
        if address[1] == 465:
            raise ConnectionRefusedError
        near, far = socket.socketpair()
        self.threads.append(threading.Thread(target=self.talk, args=[far]))
        self.threads[-1].start()
        return near

    def talk(self, connection: socket.socket) -> None:
        def agrees(answer: bytes) -> bool:
            fault = next(self.answers)
            if fault == BREAK:
                raise ConnectionResetError
            connection.sendall(fault or answer)
            return fault is None

        with suppress(ConnectionError), connection, connection.makefile("rb") as lines:
            agrees(b"220 localhost ESMTP\r\n")
            for command in lines:
                self.commands.append(command.removesuffix(b"\r\n"))
                if command != b"DATA\r\n":
                    agrees(b"250 ok\r\n")
                elif agrees(b"354 go on\r\n"):
                    start = b""
                    for line in lines:
                        if line == b".\r\n":
                            if agrees(b"250 ok\r\n"):
                                self.taken.append(start)
                            break
                        if len(start) < 1000:
                            start += line


@contextmanager
def serving(faults: dict[int, bytes]) -> Iterator[Server]:
    server = Server(faults)
    with patch("socket.create_connection", server.connect), redirect_stdout(io.StringIO()):
        yield server
    for thread in server.threads:
        thread.join()


def piece(sender: bytes = b"a@b", text: bytes = b"text\n") -> bytes:
    plain = b"\n".join([b"0" * 64, b"2001:db8::1", b"far", sender, b"c@d", b'"e (f)"@d', b"", text])
    sealed = subprocess.check_output(["age", "-e", "-i", held_mail.CURRENT / "held-maison.key"], input=plain)
    return b"Subject: Held mail\n\n1 0 1\n" + base64.encodebytes(sealed) + b"end\n"


def opens(piece: bytes, faults: dict[int, bytes], status: int, is_new: bool = True) -> Server:
    if is_new and (DATA / "from").exists():
        shutil.rmtree(DATA / "from")
    with serving(faults) as server:
        assert unseal.main("maison", io.BytesIO(piece)) == status, faults
    assert bool(server.taken) == (status == 0), faults
    assert (PIECES / "kept").exists() == (PIECES / "000000").exists() == (status == 75), faults
    return server


def a_file_is_deleted_only_when_each_piece_is_confirmed() -> None:
    path, quit_step = DATA / "1-2", 10
    cases = [{step: fault} for step in range(quit_step + 1) for fault in [NEVER, *FAULTS]]
    for faults in [{0: b"220 localhost.example ESMTP\r\n"}, *cases]:
        path.write_bytes(b"abcd")
        with serving(faults) as server, suppress(OSError):
            hand_over.hand_over(hand_over.Home("maison", "localhost", "box", 3), path)
        assert path.exists() == (quit_step not in faults), faults
    # Released versions read this.
    assert server.taken == [
        b"Subject: Held mail\r\n\r\n1-2 0 2\r\nYWJj\r\nend\r\n",
        b"Subject: Held mail\r\n\r\n1-2 1 2\r\nZA==\r\nend\r\n",
    ]


def pieces_are_kept_until_the_message_is_taken() -> None:
    plain = piece()
    for step in range(9):
        for fault in FAULTS if step >= 4 else [NEVER, *FAULTS]:
            opens(plain, {step: fault}, 75)
    os.utime(PIECES / "begun", (0, 0))
    assert opens(plain, {8: LATER}, 0, is_new=False).taken == [b"text\r\n"]
    assert opens(plain, {4: NEVER}, 0).commands[4] == b"MAIL FROM:<> BODY=8BITMIME"
    assert opens(plain, {5: NEVER}, 0).commands[6] == b"RCPT TO:<postmaster@example.org>"
    opens(plain, {5: NEVER, 7: NEVER}, 75)
    opens(plain, {5: NEVER, 10: BREAK}, 0)
    assert opens(plain, {8: NEVER}, 0).taken[0].startswith(b"X-Spam: Yes\r\n")
    opens(plain, {8: NEVER, 17: NEVER}, 75)
    with patch.object(held_mail, "ANSWER_TIMEOUT_S", 0.1):
        opens(plain, {8: b"250-and then nothing\r\n"}, 75)
    with patch.object(unseal, "pose_as_sender", side_effect=MemoryError):
        opens(plain, {}, 75)
    with patch.object(unseal, "mark", side_effect=OSError):
        opens(plain, {}, 0)
    opens(b"Subject: Hello\n\nHello\n", {}, 65)


def nothing_is_rewritten() -> None:
    for chunk_bytes, sender in enumerate([b"", b'"a <b>\\"c"@d', b"\xc3\xa9\x85@d", b"a(b)@[192.0.2.1]"], 1):
        with patch.object(unseal, "CHUNK_BYTES", chunk_bytes):
            server = opens(piece(sender, b".\n\n..a.\n\r.\r\n\0\xff\n."), {}, 0)
        assert server.taken == [b"..\r\n\r\n...a.\r\n\r.\r\r\n\0\xff\r\n..\r\n"], server.taken
        assert server.commands[1:6] == [
            b"XCLIENT ADDR=IPV6:2001:db8::1 NAME=[UNAVAILABLE]",
            b"EHLO far",
            b"MAIL FROM:<%s> BODY=8BITMIME" % sender,
            b"RCPT TO:<c@d>",
            b'RCPT TO:<"e (f)"@d>',
        ], server.commands


def a_message_is_never_in_memory_as_a_whole() -> None:
    large = piece(text=(b"x" * 999 + b"\n") * 3000)
    tracemalloc.start()
    opens(large, {}, 0)
    assert tracemalloc.get_traced_memory()[1] < 2_000_000


a_file_is_deleted_only_when_each_piece_is_confirmed()
pieces_are_kept_until_the_message_is_taken()
nothing_is_rewritten()
a_message_is_never_in_memory_as_a_whole()
