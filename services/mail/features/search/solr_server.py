"""Answers the queries of Dovecot's Solr plugin, and starts the indexer. After a refusal Dovecot reads the messages.

Each connection and each round of the indexer has a process of its own, so their memory is given back.
"""

import binascii
import os
import re
import signal
import socketserver
import sys
import time
from contextlib import suppress
from urllib.parse import parse_qsl

from indexer import WORK, Round, limit_memory, spare_margins
from lookup import Query, Term, search
from mail_folder import BOXES, INDEX, Unanswerable, entries, folders
from message_text import ADDRESS_FIELDS, FIELDS, folded, libc

ADDRESS = ("127.0.0.1", 20350)
WANTED = f"{WORK}/wanted"
TICK_S, FIRST_ROUND_S, ROUND_S = 10, 60, 600
# Dovecot gives a query up after 10 s, and an idle connection after 5 s.
REQUEST_MAX_S = 60
LINE_MAX, HEADERS_MAX = 1 << 20, 30
# Told as the last indexed UID, so that Dovecot never waits for its own indexer. It reports expunges up to this UID
# plus 100, which is 0 in 32 bits: so it never waits for those either.
LAST_UID = 2**32 - 100
PR_SET_PDEATHSIG = 1

VALUE = r'(?:\\.|[^\\ ()"~])++'
TERM = re.compile(rf"(-?)(?:\(hdr:{VALUE}~? OR body:({VALUE})~?\)|({'|'.join(FIELDS)}):({VALUE})~?)( AND | OR |\Z)")
SCOPE = re.compile(rf"\+box:(\w+) \+user:({VALUE})")


def unescaped(value: str) -> str:
    return re.sub(r"\\(.)", r"\1", value)


def parse(text: str) -> Query:
    terms, needs_all, at = [], True, 0
    while at < len(text):
        term = TERM.match(text, at)
        if not term or re.search("[\r\n]", term[0]):
            raise Unanswerable("the index can't answer such a search")
        value = folded(unescaped(term[2] or term[4]).encode())
        if term[3] in ADDRESS_FIELDS and re.search(rb'[<>",:;()\\]|\s\s', value):
            raise Unanswerable("Dovecot has its own punctuation of addresses")
        if term[3] == "hdr":
            # Dovecot checks these matches, and may unfold the header in another way.
            value = max(value.split(), key=len, default=b":")
        terms.append(Term((term[3],) if term[3] else ("body", "hdr"), value, bool(term[1])))
        needs_all, at = needs_all and term[5] != " OR ", term.end()
    return Query(terms, needs_all)


def ask_for_index() -> None:
    open(WANTED, "w").close()


class Connection(socketserver.StreamRequestHandler):
    disable_nagle_algorithm = True
    was_definite = False

    def select(self, asked: dict[str, str]) -> list[int]:
        if "fq" not in asked:
            return [LAST_UID]
        query = parse(asked["q"].removeprefix("{!lucene q.op=AND}"))
        # For `BODY a HEADER List-Id b` Dovecot sends two queries, and would return every match of the first one.
        follows_definite, self.was_definite = self.was_definite, query.terms[0].fields != ("hdr",)
        if follows_definite and not self.was_definite:
            raise Unanswerable("the index can't combine this header with other terms")
        scope = SCOPE.fullmatch(asked["fq"])
        if not scope or (account := unescaped(scope[2])) not in entries(BOXES):
            raise Unanswerable("the account is unknown")
        found = [folder for folder in folders(account) if folder.guid == scope[1]]
        if len(found) != 1:
            raise Unanswerable("the folder can't be identified")
        # `rows` is the folder's next UID, but 100,000 at most. Dovecot accepts more rows than it has asked for.
        return search(found[0], query, int(asked["rows"]), ask_for_index)

    def answer(self, status: str, body: str = "") -> None:
        self.wfile.write(f"HTTP/1.1 {status}\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())

    def is_dovecot(self) -> bool:
        """Reads a request's headers. A set compares by a keyed hash, so the time says nothing about the password."""
        headers = set()
        for _ in range(HEADERS_MAX):
            if not (line := self.rfile.readline(1024).strip()):
                break
            headers.add(line)
        with open("/run/search/login", "rb") as file:
            return b"Authorization: Basic " + binascii.b2a_base64(file.read(), newline=False) in headers

    def handle(self) -> None:
        assert isinstance(self.server, Server)
        self.server.begin_child()
        signal.alarm(REQUEST_MAX_S)
        with suppress(ConnectionError):
            while request := re.fullmatch(rb"GET /select\?(\S+) HTTP/1.1\r\n", self.rfile.readline(LINE_MAX)):
                signal.alarm(REQUEST_MAX_S)
                if not self.is_dovecot():
                    return self.answer("403 Forbidden")
                try:
                    uids = self.select(dict(parse_qsl(request[1].decode())))
                except Unanswerable as why:
                    self.answer(f"409 Searching without the index: {why}")
                except MemoryError:
                    self.answer("409 Searching without the index: out of memory")
                except OSError as error:
                    self.answer(f"409 Searching without the index: {error.strerror}")
                else:
                    rows = "".join([f'<doc><i name="uid">{uid}</i></doc>' for uid in uids])
                    self.answer("200 OK", f"<response><result>{rows}</result></response>")


class Server(socketserver.ForkingTCPServer):
    allow_reuse_address = True
    request_queue_size = max_children = 100
    indexer = 0
    round_at = time.monotonic() + FIRST_ROUND_S
    checked_at = time.monotonic()

    def begin_child(self) -> None:
        self.socket.close()
        libc.prctl(PR_SET_PDEATHSIG, signal.SIGKILL)
        limit_memory()
        # If memory runs out, the kernel ends this process and not one that handles mail.
        with open("/proc/self/oom_score_adj", "w") as file:
            file.write("1000")

    def is_indexing(self) -> bool:
        with suppress(ChildProcessError):
            if self.indexer and os.waitpid(self.indexer, os.WNOHANG)[0] == 0:
                return True
        self.indexer = 0
        return False

    def service_actions(self) -> None:
        super().service_actions()
        if time.monotonic() < self.checked_at + TICK_S or self.is_indexing():
            return
        self.checked_at, is_urgent = time.monotonic(), os.path.exists(WANTED)
        if is_urgent:
            os.unlink(WANTED)
        elif self.checked_at < self.round_at and not (entries(INDEX) and spare_margins() < 1):
            return
        self.round_at, self.indexer = self.checked_at + ROUND_S, os.fork()
        if self.indexer == 0:
            self.begin_child()
            # The priority on the disk follows from this.
            os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))
            Round(is_urgent).run()
            sys.exit()


if __name__ == "__main__":
    Server(ADDRESS, Connection).serve_forever(TICK_S)
