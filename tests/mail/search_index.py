"""Checks that searches are right whatever happens to the index. It runs as root in the mail container.

search_index.py ACCOUNT PASSWORD

Where accents and markup play no part, the reference is `doveadm search`, which has no index and reads every message.
"""

import base64
import http.client
import imaplib
import os
import re
import shlex
import shutil
import signal
import socket
import ssl
import subprocess
import sys
import time
import zlib
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from threading import Thread
from urllib.parse import urlencode

import corpus
import search

ACCOUNT, PASSWORD = sys.argv[1:]
MAILDIR = Path(f"/srv/mail/boxes/{ACCOUNT}/Maildir")
INDEX = Path(f"/srv/mail/.thermidor-cache/search/{ACCOUNT}")
PROGRAMS = "/usr/share/thermidor/features/search"
ADDRESS = ("127.0.0.1", 20350)
ODD = [
    b"Subject: a\n\t folded  heron\nFrom: \"Lee, Ann\" <ann@shop.example>\nList-Id: birds\n\nheron\n",
    b"Subject: only a heron",
    b"Content-Type: multipart/mixed; boundary=a\n\nheron\n--a\nContent-Type: image/png\n\nheron\n--a--\nheron\n",
    b"Content-Type: multipart/mixed; boundary*0=a; boundary*1=b\n\n--ab\n--ab\n\nheron, never closed",
    b"Content-Type: multipart/digest; boundary=a\n\n--a\n\nKeywords: heron\n\negret\n--a--\n",
    b"Content-Type: multipart/mixed; boundary=a\n\n--a\nContent-Type: multipart/mixed; boundary=ab\n\n"
    b"--ab\n\negret\n--ab--\n--a\nContent-Type: message/rfc822\n\nContent-Transfer-Encoding: base64\n\naGVyb24=\n--a--\n",
    b"Content-Type: multipart/mixed; boundary=--=_a(b)\n\n----=_a(b)\n\nheron\n----=_a(b)--\n",
    b"Content-Transfer-Encoding: quoted-printable\n\nher= \non =zz\n",
    b"Content-Transfer-Encoding: quoted-printable\n\nid==x =\r heron\n",
    b"Content-Type: text/plain; charset=unheard-of\n\n\xff heron \xc3\xa9\n",
    b"Content-Type: text/plain; charset=windows-1252\n\n\x81 heron \xe9\n",
    b"Subject: =?utf-8?q?her?=\n =?latin1?b?b24g6Q==?=\n\n" + b"a long text\n" * 100_000 + b"egret heron\n",
]
QUERIES = [
    *(f"{key} {text}" for key in ("BODY", "TEXT", "SUBJECT") for text in ("heron", '"heron é"')),
    'SUBJECT "a folded heron"',
    'BODY "t heron"',
    "BODY id==x",
    "BODY heron BODY g",
    "BODY egret NOT BODY a",
    'BODY "egret heron"',
    "NOT BODY heron",
    "BODY heron NOT TEXT egret",
    "OR BODY egret NOT SUBJECT h",
    "UID 2:30 OR ( BODY heron BODY egret ) FROM shop.example",
    'FROM "Lee, Ann"',
    "TO example.org",
    'CC ""',
    "HEADER List-Id birds",
    'HEADER List-Id ""',
    "BODY heron HEADER List-Id birds",
    "OR BODY egret HEADER List-Id birds",
]
# A beginning, and a piece whose repetition could crash a parser, or take it hours.
HOSTILE = [
    *((search.HTML.encode(), piece) for piece in (b"<!--", b"<style>", b"<a b='", b"<a", b"<meta ", b"\xcc\x81\xcc\xa3")),
    (search.HTML.encode() + b"&#", b"1"),
    (b"Subject: ", b"=?utf-7?q?+?= "),
    (b"Content-Type: text/plain; charset=euc-jp\n\n", b"\xff"),
    (b"", b"Content-Type: message/rfc822\nContent-Transfer-Encoding: quoted-printable\n\n"),
]


def until(what: str, is_so: Callable[[], object]) -> None:
    deadline = time.monotonic() + 120
    while not is_so():
        assert time.monotonic() < deadline, f"never: {what}"
        time.sleep(0.1)


def is_listening() -> bool:
    with socket.socket() as client:
        return client.connect_ex(ADDRESS) == 0


def log_in() -> imaplib.IMAP4:
    imap = imaplib.IMAP4_SSL("127.0.0.1", ssl_context=ssl._create_unverified_context(), timeout=120)
    imap.login(ACCOUNT, PASSWORD)
    return imap


def make_index() -> None:
    subprocess.run(["python3", "-B", f"{PROGRAMS}/indexer.py"], user="vmail", group="vmail", check=True)


def segments(folder: str) -> list[Path]:
    guid = re.findall(r" G(\w+)", (MAILDIR / f".{folder}/dovecot-uidlist").read_text())[0]
    return sorted((INDEX / guid).glob("[0-9]*"))


def put(folder: str, name: str, message: bytes, size: int = 0) -> None:
    draft = MAILDIR / f".{folder}/tmp/{name}"
    draft.write_bytes(message)
    os.truncate(draft, size or len(message))
    shutil.chown(draft, "vmail", "vmail")
    draft.rename(MAILDIR / f".{folder}/cur/{name}:2,")


def found(imap: imaplib.IMAP4, query: str) -> list[bytes]:
    status, answer = imap.uid("SEARCH", "CHARSET UTF-8", query.replace("( ", "(").replace(" )", ")").encode())
    assert status == "OK", (query, answer)
    return answer[0].split()


def compare(imap: imaplib.IMAP4, folder: str, queries: list[str]) -> None:
    for query in queries:
        # doveadm has its OR between the operands.
        infix = re.sub(r"OR (\(.*\)|\S+ \S+) (.*)", r"( \1 OR \2 )", query)
        ours = found(imap, query)
        read = subprocess.check_output(["doveadm", "search", "-u", ACCOUNT, "mailbox", folder, *shlex.split(infix)])
        assert ours == read.split()[1::2], (query, ours, read.split()[1::2])


def odd_messages_and_queries(imap: imaplib.IMAP4) -> None:
    usual = [corpus.message(1, number, "ann@example.com", "marie@example.org") for number in range(40)]
    search.fill(imap, "Odd", ODD + usual)
    before = [found(imap, query) for query in QUERIES]
    make_index()
    assert segments("Odd") and before == [found(imap, query) for query in QUERIES]
    compare(imap, "Odd", QUERIES)


def as_people_read(imap: imaplib.IMAP4) -> None:
    search.fill(imap, "Readable", search.readable_messages())
    search.check_readable(imap)
    for number in range(600):
        put("Readable", f"filler{number}", b"\nfiller\n")
    until("Dovecot has seen them", lambda: int(imap.select("Readable")[1][0]) == len(search.READABLE) + 600)
    make_index()
    search.check_readable(imap)

    # An older image has had the volume. Its segment is replaced, whether or not a search meets it first.
    for is_searched in False, True:
        [segment] = segments("Readable")
        sound = segment.read_bytes()
        older = b"%08x" % zlib.crc32(sound[8 : sound.index(b"\n") + 1], 2)
        (INDEX.parent.parent / "older").write_bytes(older + sound[8:])
        (INDEX.parent.parent / "older").rename(segment)
        assert not is_searched or found(imap, "BODY grusse") == [b"1"]
        make_index()
        assert not segment.read_bytes().startswith(older)


def hostile_messages(imap: imaplib.IMAP4) -> None:
    messages = [beginning + piece * (500_000 // len(piece)) for beginning, piece in HOSTILE]
    search.fill(imap, "Hostile", ["\r\nhéron".encode(), *messages])
    put("Hostile", "signs", b"Content-Transfer-Encoding: quoted-printable\n\n" + b"=" * 7_000_000)
    for number in range(20):
        put("Hostile", f"filler{number}", b"\nfiller\n")
    until("Dovecot has seen them", lambda: int(imap.select("Hostile")[1][0]) == len(messages) + 22)
    make_index()
    assert found(imap, "TEXT heron") == [b"1"]


def slow_reading(imap: imaplib.IMAP4) -> None:
    """Dovecot waits for a search that takes longer than its time-out. Opening a pipe stands for a slow disk."""
    search.fill(imap, "Slow", ["\r\nhéron".encode()] + [b"\r\negret"] * 6)
    pipes = [file for file in MAILDIR.glob(".Slow/*/*") if b"egret" in file.read_bytes()]
    for pipe in pipes:
        pipe.unlink()
        os.mkfifo(pipe, 0o644)

    def release() -> None:
        while pipes:
            time.sleep(2)
            for pipe in pipes:
                # It fails for those that nobody waits for.
                with suppress(OSError):
                    os.close(os.open(pipe, os.O_WRONLY | os.O_NONBLOCK))
                    pipes.remove(pipe)
                    break

    Thread(target=release, daemon=True).start()
    assert found(imap, "BODY heron") == [b"1"]


def another_dovecot() -> None:
    def status(**changes: str | list[str]) -> int:
        scope = f"+box:{segments('Odd')[0].parent.name} +user:{ACCOUNT}"
        asked = {"wt": "xml", "fl": "uid,score", "rows": "1", "sort": "uid asc", "q": "body:a", "fq": scope} | changes
        login = base64.b64encode(Path("/run/search/login").read_bytes())
        client = http.client.HTTPConnection(*ADDRESS)
        client.request("GET", f"/select?{urlencode(asked, doseq=True)}", headers={"Authorization": b"Basic " + login})
        return client.getresponse().status

    assert status() in (102, 200)
    assert status(fq=[]) == status(start="10") == status(q="body:a OR body:b AND body:c") == status(q='body:"a"') == 409

    # The check of the image's build notices if Dovecot and the server no longer agree on the syntax.
    server = Path(shutil.copytree(PROGRAMS, "/tmp/search")) / "solr_server.py"
    server.write_text(server.read_text().replace("!lucene", "!other"))
    check = subprocess.run(["python3", "-B", "/tmp/search/check_dovecot.py"], user="vmail", group="vmail", capture_output=True)
    assert check.returncode == 1 and b"should find" in check.stderr, check


def faults(imap: imaplib.IMAP4) -> None:
    folder, queries = MAILDIR / ".Faults", ["BODY number1", 'BODY "is number2"']
    search.fill(imap, "Faults", [b"Subject: s\r\n\r\nThis is number%02d.\r\n" % number for number in range(30)])
    make_index()
    wanted = [found(imap, query) for query in queries]
    assert list(map(len, wanted)) == [10, 10]

    # The answers do come from the index: they need no message.
    subprocess.run(f"find {folder}/cur {folder}/new -type f -exec chmod 0 {{}} +", shell=True, check=True)
    assert [found(imap, query) for query in queries] == wanted
    subprocess.run(["chmod", "-R", "u+rw", folder], check=True)

    [segment] = segments("Faults")
    sound = segment.read_bytes()
    for at in range(0, len(sound), 199):
        for damaged in sound[:at], sound[:at] + bytes([sound[at] ^ 1]) + sound[at + 1 :]:
            (INDEX.parent.parent / "damaged").write_bytes(damaged)
            (INDEX.parent.parent / "damaged").rename(segment)
            assert [found(imap, query) for query in queries] == wanted, at
    make_index()

    # New mail is found at once, and deleted mail leaves the index.
    assert b"NUMBER15" in segment.read_bytes()
    imap.append("Faults", None, None, b"Subject: s\r\n\r\nThis is number100.\r\n")
    imap.store("16", "+FLAGS", r"\Deleted")
    imap.expunge()
    compare(imap, "Faults", queries)
    make_index()
    assert [b"NUMBER15" in one.read_bytes() for one in segments("Faults")] == [False]

    # The same folder and the same UIDs, but for other messages.
    imap.logout()
    header, *lines = (folder / "dovecot-uidlist").read_text().splitlines()
    renumbered = [f"{uid} {line.partition(' ')[2]}" for uid, line in enumerate(reversed(lines), 1)]
    (folder / "dovecot-uidlist").write_text("\n".join([header, *renumbered, ""]))
    for file in folder.glob("dovecot.index*"):
        file.unlink()
    imap = log_in()
    imap.select("Faults")
    compare(imap, "Faults", queries)
    assert found(imap, queries[1]) != wanted[1]

    # The server ends in the middle of a session.
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(FileNotFoundError, ProcessLookupError):
            if f"{PROGRAMS}/solr_server.py" in (process / "cmdline").read_text():
                os.kill(int(process.name), signal.SIGKILL)
    compare(imap, "Faults", queries)
    until("the server is started again", is_listening)

    imap.unselect()
    imap.delete("Faults")
    make_index()
    assert not segment.parent.exists()


def too_large_to_read(imap: imaplib.IMAP4) -> None:
    search.fill(imap, "Large", [b"\r\negret\r\n"] * 30)
    size = 520 << 20
    put("Large", f"large,S={size},W={size}", b"Content-Type: text/html\r\n\r\nheron", size)
    until("Dovecot has seen it", lambda: imap.select("Large")[1] == [b"31"])
    make_index()
    [segment] = segments("Large")
    assert b"TEXT/HTML" not in segment.read_bytes()
    assert found(imap, "BODY heron") == [b"31"]
    assert imap.store("31", "+FLAGS", r"\Deleted")[0] == imap.expunge()[0] == "OK"
    make_index()
    # The index answers again.
    for message in MAILDIR.glob(".Large/*/*"):
        message.chmod(0)
    assert len(found(imap, "BODY egret")) == 30


def gives_way_to_mail(imap: imaplib.IMAP4) -> None:
    settings = Path("/run/thermidor/current/settings")
    settings.write_text(f"message_max_bytes={shutil.disk_usage(MAILDIR).total}\n{settings.read_text()}")
    make_index()
    assert not INDEX.exists()
    imap.select("Odd")
    compare(imap, "Odd", ["BODY heron"])


def main() -> None:
    until("the server listens", is_listening)
    stranger = http.client.HTTPConnection(*ADDRESS)
    stranger.request("GET", "/select?q=body:heron")
    assert stranger.getresponse().status == 403
    imap = log_in()
    search.check(imap, make_index)
    odd_messages_and_queries(imap)
    as_people_read(imap)
    hostile_messages(imap)
    slow_reading(imap)
    another_dovecot()
    too_large_to_read(imap)
    faults(imap)
    gives_way_to_mail(log_in())


if __name__ == "__main__":
    main()
